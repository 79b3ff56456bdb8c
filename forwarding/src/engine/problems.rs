//! Derives the host's problems from the engine's state, and publishes them in the log and in metrics.

use std::collections::BTreeMap;

use super::Engine;
use crate::kernel::missing_prerequisite;
use crate::problem::HostProblem;

const RESETS: &str = "moving an address resets its proxied connections";

impl Engine {
    pub(super) fn update_problems(&mut self) {
        let problems = self.find_problems();
        for (problem, gauge) in &self.metrics.problems {
            gauge.set(u8::from(problems.contains_key(problem)));
            match (self.problems.contains_key(problem), problems.get(problem)) {
                (false, Some(message)) => tracing::warn!(reason = problem.reason(), "{message}"),
                (true, None) => tracing::info!(reason = problem.reason(), "host problem resolved"),
                (true, Some(_)) | (false, None) => {}
            }
        }
        self.problems = problems;
    }

    fn find_problems(&self) -> BTreeMap<HostProblem, String> {
        let mut found = BTreeMap::new();
        // Withholding the capabilities is a choice, which forwarded listeners report.
        if let Some(error) = self
            .error
            .as_ref()
            .filter(|_| self.needs_load() && missing_prerequisite().is_none())
        {
            let effect = match self.running {
                Some(_) => "no route is forwarded".to_owned(),
                None => format!("no route is forwarded, and {RESETS}"),
            };
            found.insert(HostProblem::ProgramNotLoaded, format!("{effect}: {error}"));
        }
        let Some(running) = self.running.as_ref().filter(|_| !self.is_standing_by) else {
            return found;
        };
        if let Some(error) = &running.update_error {
            found.insert(HostProblem::ProgramNotAttached, error.clone());
        }
        if let Some(error) = &running.local_delivery.error {
            let message = format!("{RESETS}: failed to add a routing rule: {error}; the kernel needs policy routing");
            found.insert(HostProblem::SecondChanceUnavailable, message);
        }
        if let Some(interface) = running
            .bypass
            .bypassed()
            .find_map(|index| running.routes.host.interfaces.get(&index))
        {
            let message = format!(
                "another program keeps the packets of {0} from Guideway's, so nothing is forwarded and {RESETS}; find it with \
                 `tc filter show dev {0} ingress`, and give it a priority above 25",
                interface.name
            );
            found.insert(HostProblem::ProgramBypassed, message);
        }
        if let Some(peer) = self.inputs.peers_with_lost_records().next() {
            let message = format!(
                "the last replication records from {peer} did not arrive, so its newest connections would not survive it; allow UDP \
                 port {} between the nodes' peer addresses",
                self.inputs.config.port
            );
            found.insert(HostProblem::RecordsLost, message);
        }
        let lro = &running.routes.host.lro;
        if let Some(first) = lro.first() {
            let message = format!(
                "LRO is on for {}, which stalls forwarded connections; run `ethtool -K {first} lro off` for each, also at boot",
                lro.join(", ")
            );
            found.insert(HostProblem::LargeReceiveOffload, message);
        }
        found
    }
}
