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
        if let Some(Err(error)) = &running.local_delivery {
            let message = format!("{RESETS}: failed to add a routing rule: {error}; the kernel needs policy routing");
            found.insert(HostProblem::SecondChanceUnavailable, message);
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
