//! Derives the host's problems from the engine's state, and publishes them in the log and in metrics.

use std::collections::BTreeMap;

use guideway_plan::Explanation;

use super::{Engine, Inputs, Running};
use crate::kernel::missing_prerequisite;
use crate::problem::HostProblem;

const RESETS: &str = "moving an address resets its proxied connections";
const CHECK_HOST: &str = "run `guideway check-host` on the node";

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

    fn find_problems(&self) -> BTreeMap<HostProblem, Explanation> {
        let mut found = BTreeMap::new();
        if self.inputs.are_bgp_sessions_down {
            found.insert(HostProblem::BgpSessionsDown, bgp_sessions_down());
        }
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
            found.insert(
                HostProblem::ProgramNotLoaded,
                Explanation::new(format!("{effect}: {error}"), CHECK_HOST),
            );
        }
        let Some(running) = self.running.as_ref().filter(|_| !self.is_standing_by) else {
            return found;
        };
        if let Some(error) = &running.update_error {
            found.insert(HostProblem::ProgramNotAttached, Explanation::new(error, CHECK_HOST));
        }
        let filtering = running.peer_probes.filtering_interface();
        if let Some(interface) = filtering.and_then(|index| running.program.routes.host.interfaces.get(&index)) {
            let message = Explanation::new(
                format!(
                    "{RESETS}: the network of {} drops the packets that the nodes pass to each other, which have the clients' addresses",
                    interface.name
                ),
                "turn port security or the source address check off for the nodes' ports",
            );
            found.insert(HostProblem::SecondChanceUnavailable, message);
        }
        if let Some(error) = &running.program.local_delivery.error {
            found.insert(
                HostProblem::SecondChanceUnavailable,
                Explanation::new(format!("{RESETS}: {error}"), CHECK_HOST),
            );
        }
        if let Some(interface) = running
            .bypass
            .bypassed()
            .find_map(|index| running.program.routes.host.interfaces.get(&index))
        {
            let message = Explanation::new(
                format!(
                    "another program keeps the packets of {} from Guideway's, so nothing is forwarded and {RESETS}",
                    interface.name
                ),
                format!(
                    "find it with `tc filter show dev {} ingress`, and give it a priority above 25",
                    interface.name
                ),
            );
            found.insert(HostProblem::ProgramBypassed, message);
        }
        found.extend(running.path_problems(&self.inputs).chain(running.rate_problem()));
        let lro = &running.program.routes.host.lro;
        if let Some(first) = lro.first() {
            let message = Explanation::new(
                format!("LRO is on for {}, which stalls forwarded connections", lro.join(", ")),
                format!("run `ethtool -K {first} lro off` for each, also at boot"),
            );
            found.insert(HostProblem::LargeReceiveOffload, message);
        }
        found
    }
}

impl Running {
    fn rate_problem(&self) -> Option<(HostProblem, Explanation)> {
        let turnover = &self.flows.turnover;
        let message = if turnover.is_behind() {
            Explanation::new(
                "forwarded connections come faster than the node follows them, so it takes no samples of their response and round-trip times",
                "give the node more CPU time, or divide the addresses between several clusters",
            )
        } else if turnover.is_table_too_small(self.flows.longest_linger) {
            Explanation::new(
                "forwarded connections come so fast that the flow table forgets them as they close, so a lost last segment is not repeated",
                "raise forwarding.max_flows on every node",
            )
        } else {
            return None;
        };
        Some((HostProblem::ConnectionRateHigh, message))
    }

    /// The problems that probes of peers and endpoints show.
    fn path_problems(&self, inputs: &Inputs) -> impl Iterator<Item = (HostProblem, Explanation)> {
        let port = inputs.config.port;
        let records = self.peer_probes.peers_with_lost_records(inputs).next().map(|peer| {
            let message = Explanation::new(format!("the last replication records from {peer} did not arrive, so its newest connections would not survive it"), format!("allow UDP port {port} between the nodes' peer addresses"));
            (HostProblem::RecordsLost, message)
        });
        let isolated = self.peer_probes.isolated().next().map(|(address, index)| {
            let interface = self.program.routes.host.interfaces.get(&index);
            let message = Explanation::new(
                format!(
                    "no probe of another node arrives on {}, the interface of {address}, so {RESETS}",
                    interface.map_or_else(|| format!("interface {index}"), |interface| interface.name.clone())
                ),
                format!("check its cable and switch port, and allow UDP port {port} between the nodes there"),
            );
            (HostProblem::InterfaceIsolated, message)
        });
        let blocked = self.endpoint_probes.blocked().next().map(|(endpoint, source)| {
            let message = Explanation::new(format!("endpoint {endpoint} answers the node's own address but not the NAT source address {source}, so NAT sessions to it fail"), "admit that address in the endpoint's firewall, and route it to the nodes");
            (HostProblem::SourceAddressBlocked, message)
        });
        let stalled = inputs.stalled_peer().filter(|_| self.has_table()).map(|node| {
            let address = inputs.cluster.peers.get(&node).and_then(|member| member.address);
            let message = Explanation::new(
                format!(
                    "the flows of the node at {} do not arrive, so its connections would not survive on this one",
                    address.map_or_else(|| "an unresolved name".to_owned(), |address| address.to_string())
                ),
                "allow TCP to its peer.listen port, and check the load of both nodes",
            );
            (HostProblem::FlowTransferStalled, message)
        });
        [records, stalled, isolated, blocked].into_iter().flatten()
    }
}

fn bgp_sessions_down() -> Explanation {
    Explanation::new(
        "the host has no BGP session, so no router learns this node's addresses",
        "check the daemon with `birdc show protocols` or `vtysh -c 'show bgp summary'`, and allow TCP port 179 and BFD to the \
                 routers",
    )
}
