//! Connections that the proxy hands over: their flows, and the labels that make each the same session as before.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use guideway_accounting::handover::{Connection, HandoverError, Permits, SessionLabels};
use guideway_plan::plan::{ClientSettings, Pool};
use guideway_plan::session::{Handover, HandoverFailure, LocalSessionId, SessionRow, SessionUid};

use super::Pass;
use super::quic::ClosedFlows;
use super::tracked::Tracked;
use crate::abi::{self, Code, FROM_CLIENT, FROM_ENDPOINT, Flow, Operation, flag};
use crate::engine::proxy_sources::Cursors;
use crate::engine::services::{Names, Service};
use crate::engine::{Engine, FlowTable, Inputs, Program, now, number};
use crate::lifetime::nanoseconds;
use crate::offsets;
use crate::stream::Labels;

/// Ends the labels in an export, since no flow ID is encoded so. The sessions' IDs follow.
const BEFORE_UIDS: [u8; 11] = [0xff; 11];

/// Counts a session toward the proxy's limits, by its labels, its listener's settings, its pool and its endpoint there.
pub(crate) type Readmit = Box<dyn Fn(&SessionLabels, &ClientSettings, &Pool, SocketAddr) -> Permits + Send>;

/// The most that is passed on in an upgrade. Further sessions get new names, and their labels from the peers.
const MAX_EXPORT_BYTES: usize = 48 << 20;

/// A flow's ID, its labels, and its session's ID in the proxy.
type Exported = (u64, Arc<SessionLabels>, Option<LocalSessionId>);

/// The flow table bounds all of these.
#[derive(Default)]
pub(crate) struct Handovers {
    /// By flow ID.
    sessions: BTreeMap<u64, Session>,
    flow_ids: BTreeMap<u32, u64>,
    slots: BTreeMap<LocalSessionId, u32>,
    /// The labels of the flows that are about to be merged, by flow ID.
    expected: BTreeMap<u64, (Arc<SessionLabels>, Option<LocalSessionId>)>,
    /// Connections that netfilter saw begin, but will not see end, by source and destination.
    pub(crate) stale_conntrack: Vec<(SocketAddr, SocketAddr)>,
    pub(in crate::engine) cursors: Arc<Cursors>,
    pub(in crate::engine) closed_quic: ClosedFlows,
    /// Whether the proxy may have connected from a NAT source address.
    pub(in crate::engine) is_used: bool,
    /// Set once the labels have gone to the next process.
    pub(in crate::engine) is_suspended: bool,
}

struct Session {
    slot: u32,
    labels: Arc<SessionLabels>,
    /// Its ID in the proxy, on the node that handed it over.
    id: Option<LocalSessionId>,
    /// Held while this node carries it.
    permits: Option<Permits>,
}

impl Engine {
    pub(crate) fn hand_over(
        &mut self,
        connection: &Connection,
        permits: &mut Option<Permits>,
    ) -> Result<(), HandoverError> {
        match self.running.as_mut().filter(|running| running.has_table()) {
            None => Err(HandoverError::Failed(HandoverFailure::SystemError)),
            Some(running) if self.is_standing_by || running.flows.handovers.is_suspended => Err(HandoverError::Busy),
            Some(running) => running
                .flows
                .hand_over(&mut running.program, &self.inputs, connection, permits),
        }
    }
}

impl FlowTable {
    fn hand_over(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        connection: &Connection,
        permits: &mut Option<Permits>,
    ) -> Result<(), HandoverError> {
        // The last quarter is the reserve of the listeners whose flows the program creates.
        if self.is_nearly_full {
            return Err(HandoverError::Failed(HandoverFailure::FlowTableFull));
        }
        let [client, endpoint] = &connection.sockets;
        // The acknowledgement proves that the segment is of this connection, and not forged.
        let segments = [client, endpoint].map(|socket| {
            let last = program.kernel.lookups.last_segment(&offsets::incoming(socket));
            last.filter(|last| last.ack == socket.next_to_send)
        });
        let [Some(of_client), Some(of_endpoint)] = segments else {
            return Err(HandoverError::SegmentMissing);
        };
        let path = program.routes.path(endpoint.peer.ip());
        let path = path.ok_or(HandoverError::Failed(HandoverFailure::PathNotSupported))?;
        (program
            .kernel
            .hops
            .set(abi::address(endpoint.peer.ip()), Some(path.hop)))
        .map_err(|_| HandoverError::Failed(HandoverFailure::SystemError))?;
        let mut mapping = offsets::mapping(
            connection,
            [of_client.timestamp, of_endpoint.timestamp],
            connection.labels.uid.0,
        );
        let service = (inputs.services.as_ref()).and_then(|services| services.labeled(&connection.labels));
        if connection.needs_lease || service.is_some_and(|service| inputs.needs_lease(service)) {
            mapping.why |= abi::LEASED;
        }
        let mut operations = [Operation::with(Code::Install, 0, mapping)];
        program.operate(&mut operations);
        let slot = operations[0].slot;
        let cell = (program.kernel.slots.get(slot)).ok_or(HandoverError::Failed(HandoverFailure::FlowTableFull))?;
        // Packets pass from here on. The program takes a sequence number from the first if it has none yet.
        let mut flags = flag::ACTIVE[FROM_CLIENT] | flag::CHANGED;
        for (direction, next) in [
            (FROM_CLIENT, client.next_to_receive),
            (FROM_ENDPOINT, client.next_to_send),
        ] {
            if cell.flags.load(Relaxed) & flag::KNOWN[direction] == 0 {
                cell.sequence[direction].store(next, Relaxed);
            }
            cell.bytes[direction].fetch_add(connection.bytes[direction], Relaxed);
            flags |= flag::KNOWN[direction] | (u32::from(connection.has_ended[direction]) * flag::FIN[direction]);
        }
        flags |= u32::from(connection.has_ended[FROM_ENDPOINT]) * flag::ENDPOINT_FIRST;
        flags |= u32::from(
            !connection.is_answered && cell.bytes[FROM_ENDPOINT].load(Relaxed) == connection.bytes[FROM_ENDPOINT],
        ) * flag::REQUESTED;
        cell.ack.store(client.next_to_send, Relaxed);
        cell.ifindex.store(of_client.ifindex, Relaxed);
        cell.created.store(now() - nanoseconds(connection.age), Relaxed);
        cell.carrier.store(number(inputs.config.node), Relaxed);
        cell.flags.fetch_or(flags, Relaxed);
        program.inherit_performance(slot, &connection.performance, connection.labels.hello.is_some());
        Tracked::of(&mut self.tracked, slot).life.skip_bytes(connection.bytes);
        let session = Session {
            slot,
            labels: Arc::new(connection.labels.clone()),
            id: Some(connection.id),
            permits: permits.take(),
        };
        self.handovers.insert(mapping.id, session);
        (self.handovers.stale_conntrack).extend([(client.peer, client.local), (endpoint.local, endpoint.peer)]);
        // This puts the flow into the replication stream.
        self.visit(&mut Pass::new(program, inputs), slot);
        Ok(())
    }
}

impl Handovers {
    fn insert(&mut self, flow_id: u64, session: Session) {
        if let Some(slot) = self.sessions.get(&flow_id).map(|earlier| earlier.slot) {
            self.remove(slot);
        }
        self.flow_ids.insert(session.slot, flow_id);
        self.slots.extend(session.id.map(|id| (id, session.slot)));
        self.sessions.insert(flow_id, session);
    }

    /// Forgets the session in a slot that is freed.
    pub(in crate::engine) fn remove(&mut self, slot: u32) {
        let session = self.flow_ids.remove(&slot).and_then(|id| self.sessions.remove(&id));
        if let Some(id) = session.and_then(|session| session.id) {
            self.slots.remove(&id);
        }
    }

    fn session(&self, flow: &Flow) -> Option<&Session> {
        flow.is_handed_over().then(|| self.sessions.get(&flow.mapping.id))?
    }

    pub(in crate::engine) fn slot(&self, id: LocalSessionId) -> Option<u32> {
        self.slots.get(&id).copied()
    }

    pub(in crate::engine) fn labels(&self, flow: &Flow) -> Option<&Arc<SessionLabels>> {
        self.session(flow).map(|session| &session.labels)
    }

    /// The service of any flow.
    pub(in crate::engine) fn service<'a>(&self, inputs: &'a Inputs, flow: &Flow) -> Option<&'a Service> {
        match self.labels(flow) {
            Some(labels) => inputs.services.as_ref()?.labeled(labels),
            None => inputs.service(&flow.mapping.client),
        }
    }

    /// The names of a flow without a service.
    pub(in crate::engine) fn names(&self, flow: &Flow) -> Names {
        (self.labels(flow)).map_or_else(|| Names::unknown(&flow.mapping.client), |labels| Names::of(labels))
    }

    /// Adds what the proxy knew to the row of a flow.
    pub(in crate::engine) fn label(&self, mut row: SessionRow, flow: &Flow) -> SessionRow {
        row.handover = flow.is_handed_over().then_some(Handover::Done);
        if let Some(Session { labels, id, .. }) = self.session(flow) {
            let protocols = labels.hello.as_ref().and_then(|hello| hello.protocols.as_deref());
            (row.id, row.client, row.peer) = (id.unwrap_or(row.id), labels.client, labels.peer);
            row.uid = labels.uid.known().unwrap_or(row.uid);
            (row.why, row.sni) = (labels.why, labels.server_name());
            row.alpn = protocols
                .and_then(|protocols| protocols.split(',').next())
                .map(Arc::from);
        }
        row
    }

    /// Makes a session count toward the proxy's limits on the node that carries it, and on no other.
    pub(in crate::engine) fn update_permits(
        &mut self,
        inputs: &Inputs,
        flow: &Flow,
        service: Option<&Service>,
        is_carrier: bool,
    ) {
        let Some(session) = self.sessions.get_mut(&flow.mapping.id) else {
            return;
        };
        let readmit = || {
            let (service, endpoint) = (service?, flow.mapping.reply.source());
            let pool = service.pool.as_ref()?;
            let in_pool = service.entry(endpoint).and_then(|entry| pool.address(entry));
            Some(inputs.readmit.as_ref()?(
                &session.labels,
                &service.settings,
                pool,
                in_pool.unwrap_or(endpoint),
            ))
        };
        let permits = session.permits.take();
        session.permits = is_carrier.then(|| permits.or_else(readmit)).flatten();
    }

    /// The labels that a peer needs for these flows.
    pub(in crate::engine) fn labels_of(&self, flows: &[Flow]) -> Labels {
        let open = flows.iter().filter(|flow| !flow.has(flag::CLOSED));
        open.filter_map(|flow| Some((flow.mapping.id, Arc::clone(self.labels(flow)?))))
            .collect()
    }

    /// Sets the labels for the next merge. Those of the previous process stay until they are used.
    pub(in crate::engine) fn expect(&mut self, labels: Labels) {
        if !self.is_suspended {
            self.expected.clear();
        }
        for (flow_id, labels) in labels {
            self.expected.entry(flow_id).or_insert((labels, None));
        }
    }

    /// Gives a flow that is being merged its labels. Returns whether it had none.
    pub(in crate::engine) fn attach(&mut self, slot: u32, flow: &Flow) -> bool {
        let Some((labels, id)) = self.expected.remove(&flow.mapping.id) else {
            return false;
        };
        if self
            .session(flow)
            .is_some_and(|known| known.slot == slot && id.is_none())
        {
            return false;
        }
        let permits = None;
        self.insert(
            flow.mapping.id,
            Session {
                slot,
                labels,
                id,
                permits,
            },
        );
        true
    }

    /// The labels for the next process. No connection is handed over until [`Handovers::resume`].
    pub(crate) fn export(&mut self) -> Vec<u8> {
        self.is_suspended = true;
        let (mut bytes, mut uids) = (Vec::new(), Vec::new());
        for (flow_id, session) in &self.sessions {
            let exported: Exported = (*flow_id, Arc::clone(&session.labels), session.id);
            if bytes.len() < MAX_EXPORT_BYTES {
                bytes = postcard::to_extend(&exported, bytes).unwrap_or_default();
                uids.extend(session.labels.uid.known().map(|uid| (*flow_id, uid)));
            }
        }
        if uids.is_empty() {
            return bytes;
        }
        bytes.extend(BEFORE_UIDS);
        postcard::to_extend(&uids, bytes).unwrap_or_default()
    }

    /// Takes the result of [`Handovers::export`], before the last merge of that process's flows.
    pub(crate) fn import(&mut self, mut bytes: &[u8]) {
        self.is_suspended = true;
        while let Ok(((flow_id, labels, id), rest)) = postcard::take_from_bytes::<Exported>(bytes) {
            self.expected.insert(flow_id, (labels, id));
            bytes = rest;
        }
        let uids = bytes
            .strip_prefix(&BEFORE_UIDS)
            .and_then(|rest| postcard::from_bytes::<Vec<(u64, SessionUid)>>(rest).ok());
        for (flow_id, uid) in uids.unwrap_or_default() {
            if let Some((labels, _)) = self.expected.get_mut(&flow_id) {
                Arc::make_mut(labels).uid = uid;
            }
        }
    }

    pub(crate) fn resume(&mut self) {
        (self.is_suspended, self.expected) = (false, BTreeMap::new());
    }
}
