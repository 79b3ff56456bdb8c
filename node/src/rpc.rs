//! Requests between nodes for what is not replicated: sessions, traffic statistics, probes and user Events.
//!
//! Questions and answers are JSON over [`Consensus::ask`](guideway_consensus::Consensus::ask). They are answered on
//! blocking threads, a few at a time; more wait, and those who ask lose patience by themselves. Who asks several
//! nodes takes the answers there are in time, and says which nodes are missing.

mod client;
mod phase;
mod server;
mod session_events;

use std::net::SocketAddr;

use bytes::Bytes;
use guideway_api::ports::{AuditPage, AuditQuery};
use guideway_model::health::{Met, Watched};
use guideway_model::impact::EffectCounts;
use guideway_model::session::{
    LocalSessionId, Look, SessionDetail, SessionEventQuery, SessionEvents, SessionPage, SessionQuery,
};
use guideway_model::traffic::{ClosedQuery, ClosedSession, Stats, StatsQuery};
use guideway_model::user_event::Deed;
use guideway_model::{Command, Incarnation};
use serde::{Deserialize, Serialize};

pub(crate) use self::client::RpcClient;
pub(crate) use self::phase::{Phase, Replica};
pub(crate) use self::server::RpcServer;

/// What a node is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RpcRequest {
    /// A page of its sessions.
    Sessions(SessionQuery),
    /// Which of them have opened and closed.
    SessionEvents(SessionEventQuery),
    /// One of them.
    Session {
        /// The start that has it.
        incarnation: Incarnation,
        /// Which.
        id: LocalSessionId,
        /// Once, or with what passes.
        look: Look,
    },
    /// To close some of them, with the reason `killed`.
    Close {
        /// The start that has them.
        incarnation: Incarnation,
        /// Which.
        ids: Vec<LocalSessionId>,
    },
    /// How many it has.
    Count {
        /// Endpoints that are counted on their own.
        endpoints: Vec<SocketAddr>,
    },
    /// What users did through it.
    Deeds,
    /// Lines of its audit log.
    AuditLines(AuditQuery),
    /// What it has met at an endpoint.
    Met(Watched),
    /// Its traffic statistics.
    TrafficStats(StatsQuery),
    /// A page of its recently closed sessions.
    ClosedSessions(ClosedQuery),
    /// What would become of them, were these commands applied.
    Impact {
        /// In their order.
        commands: Vec<Command>,
    },
}

/// What a node answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RpcResponse {
    /// A page.
    Sessions(SessionPage),
    /// Sessions that have opened and closed.
    SessionEvents(SessionEvents),
    /// One session; `None` if it has ended.
    Session(Option<Box<SessionDetail>>),
    /// How many were closed; the others had ended.
    Closed(usize),
    /// How many there are.
    Count {
        /// All of them.
        all: u64,
        /// To each of the endpoints.
        at: Vec<(SocketAddr, u64)>,
    },
    /// What users did through it.
    Deeds(Vec<Deed>),
    /// Lines of its audit log; `None` if it keeps none.
    AuditLines(Option<AuditPage>),
    /// What it has met there.
    Met(Met),
    /// One element for each key of the query.
    TrafficStats(Vec<Option<Stats>>),
    /// Newest first.
    ClosedSessions(Vec<ClosedSession>),
    /// What would become of them.
    Impact(EffectCounts),
    /// It cannot say: its data plane does not run, or it is of another version, or some of its threads did not answer.
    Nothing,
}

/// A question or an answer as it travels; one that has no JSON form becomes one that nobody understands.
fn encode<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}
