//! Lists the lasting connections for kernel forwarding, so that another node can reset their clients if this one is lost.
//!
//! A connection that ends sooner costs one entry in a queue, and no system call, timer or lock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use guideway_accounting::handover::ProxiedConnection;

use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::tcp::kernel_handover::Mark;
use crate::tcp::record::Record;
use crate::tcp::sessions::Sessions;

/// With the interval, and those of the forwarder and its stream, the peers know a connection within a second.
const AGE: Duration = Duration::from_millis(300);
/// The time between two looks at the queue.
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a look that has left work, and the most changes of one look.
const BRIEF_INTERVAL: Duration = Duration::from_millis(1);
const BATCH: usize = 512;

/// The queue holds the connections of 400 ms, and the changes are bounded by the worker's sessions.
#[derive(Debug, Default)]
pub(super) struct Lasting {
    /// In the order of their accept, each with the time at which it is old enough.
    young: VecDeque<(Micros, Key)>,
    changes: VecDeque<ProxiedConnection>,
    due: Option<Micros>,
}

impl Lasting {
    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.due
    }

    pub(super) fn opened(&mut self, key: Key, now: Micros) {
        self.young.push_back((now.after(AGE), key));
        self.due.get_or_insert(now.after(AGE));
    }

    /// Notes that a session has got its route, or that it leaves the proxy.
    pub(super) fn changed(&mut self, record: &Record, is_open: bool, shared: &Shared, now: Micros) {
        if !record.handover.has(Mark::Listed) {
            return;
        }
        let names = &record.stats.listener.names;
        self.changes.push_back(ProxiedConnection {
            client: record.proxy_peer().unwrap_or(record.stats.client),
            local: (record.stats).local_address(shared.config.data_address, &record.client.socket),
            listener: Arc::clone(&names.listener),
            route: Arc::clone(&names.route),
            is_open,
        });
        self.due.get_or_insert(now.after(INTERVAL));
    }
}

impl Sessions {
    pub(super) fn list_lasting(&mut self) {
        let (now, lasting) = (self.clock.now(), &mut self.lasting);
        if lasting.due.is_none_or(|due| now < due) {
            return;
        }
        while lasting.changes.len() < BATCH
            && lasting.young.front().is_some_and(|(due, _)| *due <= now)
            && let Some((_, key)) = lasting.young.pop_front()
        {
            if let Some(record) = self.records.get_mut(key) {
                record.handover.set(Mark::Listed, true);
                lasting.changed(record, true, &self.shared, now);
            }
        }
        let (changes, _) = lasting.changes.as_slices();
        let batch = &changes[..changes.len().min(BATCH)];
        if batch.is_empty() || (self.shared.kernel_forwarding()).is_none_or(|kernel| kernel.list_connections(batch)) {
            lasting.changes.drain(..batch.len());
        }
        lasting.due = match lasting.young.front() {
            Some((due, _)) if *due > now && lasting.changes.is_empty() => Some(now.after(INTERVAL)),
            None if lasting.changes.is_empty() => None,
            Some(_) | None => Some(now.after(BRIEF_INTERVAL)),
        };
        if lasting.due.is_none() {
            *lasting = Lasting::default();
        }
    }
}
