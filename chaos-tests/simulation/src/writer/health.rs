//! The servers, and one node's real schedule of probes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_health::core::schedule::{Found, Schedule, Turn};
use guideway_plan::health::{CheckTarget, LocalHealth, Probe};
use guideway_plan::{Incarnation, NodeId};
use guideway_state::State;

use super::SERVERS;
use super::config::{PRIMARY, REPLICA};
use crate::manifests;

/// The state of a database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Server {
    Primary,
    Replica,
    Dead,
}

pub(super) fn server_at(servers: &[Server; SERVERS], endpoint: SocketAddr) -> Server {
    let number = (0..SERVERS).find(|number| manifests::endpoint(*number) == endpoint);
    number.map_or(Server::Dead, |number| servers[number])
}

pub(super) struct Prober {
    schedule: Schedule,
    /// The state whose targets it has.
    known: Arc<State>,
    /// Probes in flight, with their ends and results.
    probes: Vec<(Instant, Turn, Found)>,
}

impl Prober {
    pub(super) fn new(seed: u64) -> Prober {
        Prober {
            schedule: Schedule::new(seed, 64),
            known: Arc::default(),
            probes: Vec::new(),
        }
    }

    /// `servers` is `None` while the node reaches none.
    pub(super) fn tick(&mut self, state: &Arc<State>, servers: Option<&[Server; SERVERS]>, now: Instant) {
        if !state.watches_same(&self.known) {
            self.schedule.set_targets(state.check_targets(), now);
            self.known = Arc::clone(state);
        }
        for (_, probe, found) in self.probes.extract_if(.., |(end, ..)| *end <= now) {
            self.schedule.finish(&probe, found, now);
        }
        while let Some(probe) = self.schedule.start(now) {
            let server = servers.map_or(Server::Dead, |servers| server_at(servers, probe.watched.endpoint));
            let path = match &probe.watched.check.probe {
                Probe::Http(http) => http.path.as_str(),
                _ => "",
            };
            let (took_ms, found) = match (server, path) {
                (Server::Dead, _) => (probe.watched.check.timeout_ms, Found::Unreachable("timeout".to_owned())),
                (Server::Primary, REPLICA) | (Server::Replica, PRIMARY) => (0, Found::Failed("503".to_owned())),
                (Server::Primary | Server::Replica, _) => (0, Found::Passed),
            };
            self.probes.push((now + Duration::from_millis(took_ms), probe, found));
        }
    }

    /// The votes that the state lacks.
    pub(super) fn votes(
        &self,
        state: &State,
        (node, incarnation): (NodeId, Incarnation),
    ) -> Vec<(CheckTarget, Option<LocalHealth>)> {
        let is_up = |target: &CheckTarget| self.schedule.local_health(target).is_some_and(|health| health.up);
        state.health_report(node, incarnation, &self.schedule.down(), is_up)
    }
}
