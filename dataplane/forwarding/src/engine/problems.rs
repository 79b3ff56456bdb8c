//! Derives the host's problems from the engine's state, and publishes them in the log and in metrics.

use std::collections::BTreeMap;

use super::{Engine, Inputs, Running};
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
        if self.inputs.are_bgp_sessions_down {
            let message = "the host has no BGP session, so no router learns this node's addresses; check the daemon with `birdc show \
                           protocols` or `vtysh -c 'show bgp summary'`, and allow TCP port 179 and BFD to the routers";
            found.insert(HostProblem::BgpSessionsDown, message.to_owned());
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
            found.insert(HostProblem::ProgramNotLoaded, format!("{effect}: {error}"));
        }
        let Some(running) = self.running.as_ref().filter(|_| !self.is_standing_by) else {
            return found;
        };
        if let Some(error) = &running.update_error {
            found.insert(HostProblem::ProgramNotAttached, error.clone());
        }
        let filtering = running.peer_probes.filtering_interface();
        if let Some(interface) = filtering.and_then(|index| running.program.routes.host.interfaces.get(&index)) {
            let message = format!(
                "{RESETS}: the network of {} drops the packets that the nodes pass to each other, which have the clients' addresses; turn \
                 port security or the source address check off for the nodes' ports",
                interface.name
            );
            found.insert(HostProblem::SecondChanceUnavailable, message);
        }
        if let Some(error) = &running.program.local_delivery.error {
            found.insert(HostProblem::SecondChanceUnavailable, format!("{RESETS}: {error}"));
        }
        if let Some(interface) = running
            .bypass
            .bypassed()
            .find_map(|index| running.program.routes.host.interfaces.get(&index))
        {
            let message = format!(
                "another program keeps the packets of {0} from Guideway's, so nothing is forwarded and {RESETS}; find it with \
                 `tc filter show dev {0} ingress`, and give it a priority above 25",
                interface.name
            );
            found.insert(HostProblem::ProgramBypassed, message);
        }
        found.extend(running.path_problems(&self.inputs));
        let lro = &running.program.routes.host.lro;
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

impl Running {
    /// The problems that probes of peers and endpoints show.
    fn path_problems(&self, inputs: &Inputs) -> impl Iterator<Item = (HostProblem, String)> {
        let port = inputs.config.port;
        let records = self.peer_probes.peers_with_lost_records(inputs).next().map(|peer| {
            let message = format!(
                "the last replication records from {peer} did not arrive, so its newest connections would not survive it; allow UDP \
                 port {port} between the nodes' peer addresses"
            );
            (HostProblem::RecordsLost, message)
        });
        let isolated = self.peer_probes.isolated().next().map(|(address, index)| {
            let interface = self.program.routes.host.interfaces.get(&index);
            let message = format!(
                "no probe of another node arrives on {}, the interface of {address}, so {RESETS}; check its cable and switch port, \
                 and allow UDP port {port} between the nodes there",
                interface.map_or_else(|| format!("interface {index}"), |interface| interface.name.clone())
            );
            (HostProblem::InterfaceIsolated, message)
        });
        let blocked = self.endpoint_probes.blocked().next().map(|(endpoint, source)| {
            let message = format!(
                "endpoint {endpoint} answers the node's own address but not the NAT source address {source}, so NAT sessions to it \
                 fail; admit that address in the endpoint's firewall, and route it to the nodes"
            );
            (HostProblem::SourceAddressBlocked, message)
        });
        let stalled = inputs.stalled_peer().filter(|_| self.has_table()).map(|node| {
            let address = inputs.cluster.peers.get(&node).and_then(|member| member.address);
            let message = format!(
                "the flows of the node at {} do not arrive, so its connections would not survive on this one; allow TCP to its \
                 peer.listen port, and check the load of both nodes",
                address.map_or_else(|| "an unresolved name".to_owned(), |address| address.to_string())
            );
            (HostProblem::FlowTransferStalled, message)
        });
        [records, stalled, isolated, blocked].into_iter().flatten()
    }
}
