//! A cached snapshot of the cluster's sessions, for session groups.
//!
//! Asking every node for every session is work, so a look is taken only when somebody asks, serves all who ask soon after,
//! and takes about one part in [`SHARE`] of the time, however many sessions there are: a dashboard must not cost what it
//! shows. It is taken in a task of its own, which goes on when whoever asked has gone away: else each of those who give up would
//! have the next one begin anew. The one before is kept to tell what has passed between them. The bound of both is [`MOST`] sessions, some 50 MB.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_model::session::{SessionId, SessionPage, SessionQuery, SessionRow};
use guideway_model::{NodeId, State};
use tokio::sync::Mutex;

use crate::http::names::{MISSING, not_answered};
use crate::ports::{Cluster, FoundSessions};

/// A look is good for at least so long.
const SHORTEST: Duration = Duration::from_secs(1);
/// And for so many times what it took.
const SHARE: u32 = 20;
/// But no longer: a node that gives no answer makes a look slow, and that is when people look.
const LONGEST: Duration = Duration::from_secs(10);
/// A look that is older tells no rates.
const STALE: Duration = Duration::from_secs(120);
/// Sessions that are looked at; those beyond are not counted, and the look says how many they are.
const MOST: usize = 200_000;

/// The last look.
#[derive(Default)]
pub(crate) struct SessionCache {
    last: Arc<Mutex<Option<Kept>>>,
}

struct Kept {
    look: Arc<SessionSnapshot>,
    taken: Instant,
    took: Duration,
}

/// What all nodes carried at one moment.
#[derive(Debug, Default)]
pub(crate) struct SessionSnapshot {
    /// The sessions.
    pub(crate) sessions: Vec<Counted>,
    /// Sessions beyond [`MOST`].
    pub(crate) beyond: u64,
    /// Nodes that did not answer: their sessions are missing.
    pub(crate) silent: Vec<NodeId>,
    /// Time between this look and the one before it, over which rates were measured; `None` for a first look.
    pub(crate) over: Option<Duration>,
}

/// One session with what passes through it.
#[derive(Debug)]
pub(crate) struct Counted {
    /// Its name.
    pub(crate) id: SessionId,
    /// What lists show.
    pub(crate) row: SessionRow,
    /// Bytes in a second from the client, from the endpoint: since the look before; of a session that was not there then, on
    /// average since it was accepted.
    pub(crate) rates: [u64; 2],
}

impl SessionCache {
    /// The last look, or a new one if it is old enough. Who asks meanwhile waits for that one.
    pub(crate) async fn look(&self, cluster: &Arc<dyn Cluster>) -> Arc<SessionSnapshot> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        let now = Instant::now();
        if let Some(kept) = &*last
            && now.duration_since(kept.taken) < kept.took.saturating_mul(SHARE).clamp(SHORTEST, LONGEST)
        {
            return Arc::clone(&kept.look);
        }
        let cluster = Arc::clone(cluster);
        let looking = tokio::spawn(async move {
            let before = last.take().filter(|kept| now.duration_since(kept.taken) < STALE);
            let over = before.as_ref().map(|kept| now.duration_since(kept.taken));
            let seen = before.map(|kept| bytes_of(&kept.look)).unwrap_or_default();
            let look = Arc::new(take(&*cluster, &seen, over).await);
            *last = Some(Kept {
                look: Arc::clone(&look),
                taken: now,
                took: now.elapsed(),
            });
            look
        });
        // It fails only with the server.
        looking.await.unwrap_or_default()
    }
}

fn bytes_of(look: &SessionSnapshot) -> BTreeMap<SessionId, [u64; 2]> {
    let sessions = look.sessions.iter();
    sessions.map(|counted| (counted.id, counted.row.bytes)).collect()
}

/// Asks page by page.
async fn take(cluster: &dyn Cluster, seen: &BTreeMap<SessionId, [u64; 2]>, over: Option<Duration>) -> SessionSnapshot {
    let mut query = SessionQuery {
        limit: SessionQuery::MOST,
        ..SessionQuery::default()
    };
    let mut look = SessionSnapshot {
        over,
        ..SessionSnapshot::default()
    };
    let (mut silent, mut texts) = (BTreeSet::new(), Texts::default());
    loop {
        let FoundSessions { page, silent: missing } = cluster.sessions(query.clone()).await;
        silent.extend(missing);
        let SessionPage {
            sessions, next, left, ..
        } = page;
        for found in sessions {
            let mut row = found.row;
            texts.share(&mut row);
            let rates = rates(&row, seen.get(&found.id), over);
            look.sessions.push(Counted {
                id: found.id,
                row,
                rates,
            });
        }
        if next.is_none() || look.sessions.len() >= MOST {
            look.beyond = left;
            break;
        }
        query.after = next;
    }
    look.silent = silent.into_iter().collect();
    look
}

fn rates(row: &SessionRow, before: Option<&[u64; 2]>, over: Option<Duration>) -> [u64; 2] {
    let (before, over) = match (before, over) {
        (Some(before), Some(over)) => (*before, over),
        _ => ([0; 2], row.age.max(SHORTEST)),
    };
    let millis = over.as_millis().max(1);
    [0, 1].map(|side: usize| {
        let passed = u128::from(row.bytes[side].saturating_sub(before[side]));
        u64::try_from(passed * 1000 / millis).unwrap_or(u64::MAX)
    })
}

/// Texts that many sessions have, once each.
#[derive(Default)]
struct Texts {
    routes: BTreeSet<Arc<str>>,
    listeners: BTreeSet<Arc<guideway_model::plan::ListenerName>>,
}

impl Texts {
    fn share(&mut self, row: &mut SessionRow) {
        match self.routes.get(&row.route) {
            Some(known) => row.route = Arc::clone(known),
            None => {
                self.routes.insert(Arc::clone(&row.route));
            }
        }
        match self.listeners.get(&row.listener) {
            Some(known) => row.listener = Arc::clone(known),
            None => {
                self.listeners.insert(Arc::clone(&row.listener));
            }
        }
    }
}

/// What is to be said of a look that is not whole.
pub(crate) fn missing(state: &State, look: &SessionSnapshot) -> Vec<String> {
    let mut warnings: Vec<String> = not_answered(state, &look.silent, MISSING).into_iter().collect();
    if look.beyond > 0 {
        warnings.push(format!(
            "{} sessions beyond the first {MOST} are not counted; `kubectl get sessions` with a field selector shows them",
            look.beyond
        ));
    }
    warnings
}
