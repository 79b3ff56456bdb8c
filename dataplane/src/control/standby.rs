//! The control thread of a process that takes over from another: it binds nothing until it has inherited that one's
//! sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use guideway_plan::Plan;
use guideway_plan::node::{BindResult, Protocol, SocketKey};

use super::{Control, Group, group};
use crate::core::plan_change::service;
use crate::io::sockets::{self, tuning::Tuning};
use crate::state::WorkerCommand;
use crate::state::upgrade::{Inherited, UpgradeCommand};

/// One worker's listening sockets.
type Listeners = BTreeMap<SocketKey, Vec<OwnedFd>>;

/// The control thread's ends of the channels to an [`Import`](super::plane::upgrade::Import).
#[derive(Debug)]
pub(crate) struct Standby {
    /// Signalled once every worker runs the first plan.
    pub(super) planned: Option<SyncSender<()>>,
    /// The exports of the old process's workers, in their order.
    pub(super) inherited: Receiver<Vec<Inherited>>,
    /// Closed when they are served.
    pub(super) _adopted: SyncSender<()>,
}

impl Control {
    /// Ends the standby once the old process has committed.
    pub(super) fn follow_standby(&mut self) {
        let (Some(standby), Some(plan), None) = (&mut self.standby, &self.current, &self.awaited) else {
            return;
        };
        if let Some(planned) = standby.planned.take() {
            planned.try_send(()).ok();
        }
        let Ok(inherited) = standby.inherited.try_recv() else {
            return;
        };
        let (plan, standby) = (Arc::clone(plan), self.standby.take());
        self.adopt(&plan, inherited);
        self.regroup(&plan);
        drop(standby);
    }

    /// Gives each export to one worker as a whole, so that a UDP flow stays with the socket that receives its
    /// datagrams.
    fn adopt(&mut self, plan: &Plan, inherited: Vec<Inherited>) {
        let workers = self.shared.workers.len();
        let mut shares: Vec<(Listeners, Vec<Inherited>)> = (0..workers).map(|_| Default::default()).collect();
        let mut groups: BTreeMap<SocketKey, Vec<SocketAddr>> = BTreeMap::new();
        for (worker, mut export) in inherited.into_iter().enumerate() {
            let (listeners, exports) = &mut shares[worker % workers];
            for (key, descriptor) in &export.state.listeners {
                let Some(socket) = export.incoming.take(*descriptor) else {
                    continue;
                };
                let address = sockets::local_address(&socket);
                // `data.address` may have changed.
                let is_configured = group::addresses(*key, &self.shared.config, Some(plan)).contains(&address.ip());
                if is_configured && service(plan, *key).is_some() {
                    listeners.entry(*key).or_default().push(socket);
                    let addresses = groups.entry(*key).or_default();
                    if !addresses.contains(&address) {
                        addresses.push(address);
                    }
                }
            }
            exports.push(export);
        }
        let (done, all_done) = sync_channel(workers);
        for (index, (worker, (mut listeners, inherited))) in self.shared.workers.iter().zip(shares).enumerate() {
            // A new UDP socket would steer existing flows away from their workers.
            let joins =
                |key: SocketKey| key.protocol == Protocol::Tcp && group::has_member(key, index, &self.shared.config);
            for (key, addresses) in groups.iter().filter(|(key, _)| joins(**key)) {
                let extend = || group::extend(*key, addresses, &self.shared.config, Tuning::of_listener(plan, *key));
                listeners.entry(*key).or_insert_with(extend);
            }
            worker.send(WorkerCommand::Upgrade(UpgradeCommand::Adopt {
                listeners,
                inherited,
                done: done.clone(),
            }));
        }
        drop(done);
        while all_done.recv().is_ok() {}
        for (key, addresses) in groups {
            self.results.insert(key, BindResult::Bound);
            self.groups.insert(key, Group::Open(addresses));
        }
    }
}
