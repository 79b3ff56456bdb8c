//! Measures what the move of a floating address to this node has done to its clients, and records that in the address's status.
//!
//! Peers know only the lasting ones of an owner's proxied connections, so a second task asks for their number while it is alive. Both run
//! until dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::Consensus;
use guideway_forwarding::MoveCounts;
use guideway_plan::NodeId;
use guideway_plan::floating::{MoveReason, Ownership};
use guideway_resources::resource::{LossReason, MoveReport};
use guideway_state::Command;
use guideway_vip::View;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::data_path::DataPath;
use crate::rpc::addresses::AddressUse;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse};
use crate::system::timers::aligned_interval;

const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which neighbours learn of the new owner, and it takes over the flows of a live node.
const SETTLE: Duration = Duration::from_secs(1);
/// The forwarder takes over idle flows once their node has been silent for up to three seconds.
const SETTLE_AFTER_LOSS: Duration = Duration::from_secs(4);
/// The longest wait for a hook, for the last of many flows, or for a leader; each takes so many steps.
const STEPS: u32 = 120;
const STEP: Duration = Duration::from_millis(500);
/// The steps in which a session's replies may still show, if they pass another node.
const CONFIRMATION_STEPS: u32 = 4;

type Counts = BTreeMap<NodeId, AddressUse>;

/// Addresses that have come from one node at the same time.
struct Move {
    from: NodeId,
    /// That node's last count.
    before: Option<AddressUse>,
    addresses: BTreeMap<IpAddr, (Ownership, Option<Duration>)>,
}

struct Reporter {
    consensus: Consensus,
    client: RpcClient,
    data_path: DataPath,
    views: watch::Receiver<View>,
}

pub(crate) async fn run(consensus: Consensus, data_path: DataPath, views: watch::Receiver<View>) {
    let (client, counts) = (RpcClient::new(consensus.clone()), watch::Sender::default());
    let reporter = Reporter {
        consensus,
        client,
        data_path,
        views,
    };
    tokio::select! {
        () = reporter.count(&counts) => {}
        () = reporter.follow(&counts) => {}
    }
}

impl Reporter {
    async fn count(&self, counts: &watch::Sender<Counts>) {
        let (mut views, mut ticks) = (self.views.clone(), aligned_interval(COUNT_INTERVAL));
        let owners = |view: &View| -> BTreeSet<NodeId> {
            let owners = view.reports.values().filter_map(|report| Some(report.owner?.node));
            owners.filter(|node| *node != self.consensus.node_id()).collect()
        };
        while let Ok(owners) = views
            .wait_for(|view| !owners(view).is_empty())
            .await
            .map(|view| owners(&view))
        {
            let requests = owners
                .into_iter()
                .map(|node| (node, RpcRequest::AddressUse(BTreeSet::new())));
            // An owner that has just been lost must not keep the others from being asked.
            if let Ok(found) = timeout(COUNT_INTERVAL, self.client.call_each(requests.collect(), address_use)).await {
                let state = self.data_path.state();
                counts.send_modify(|counts| {
                    counts.extend(found.responses);
                    counts.retain(|node, _| state.node(*node).is_some());
                });
            }
            ticks.tick().await;
        }
    }

    async fn follow(&self, counts: &watch::Sender<Counts>) {
        let (own, mut views) = (self.consensus.node_id(), self.views.clone());
        let (mut owners, mut reports) = (BTreeMap::<IpAddr, NodeId>::new(), FuturesUnordered::new());
        loop {
            let (view, mut moves) = (views.borrow_and_update().clone(), BTreeMap::<NodeId, Move>::new());
            owners.retain(|address, _| view.reports.contains_key(address));
            for (address, owner) in view
                .reports
                .iter()
                .filter_map(|(address, report)| Some((*address, report.owner?)))
            {
                let from = owners.insert(address, owner.node);
                if let Some(from) = from.filter(|from| *from != own && owner.node == own) {
                    let before = counts.borrow().get(&from).cloned();
                    let entry = moves.entry(from).or_insert(Move {
                        from,
                        before,
                        addresses: BTreeMap::new(),
                    });
                    entry
                        .addresses
                        .insert(address, (owner, view.unserved.get(&address).copied()));
                }
            }
            reports.extend(moves.into_values().map(|one| self.report(one)));
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                Some(()) = reports.next() => {}
            }
        }
    }

    async fn report(&self, moved: Move) {
        let hook_times = self.wait_for_hooks(&moved).await;
        let is_loss = moved
            .addresses
            .values()
            .any(|(tenure, _)| tenure.reason == MoveReason::OwnerLost);
        sleep(if is_loss { SETTLE_AFTER_LOSS } else { SETTLE }).await;
        let request = RpcRequest::AddressUse(moved.addresses.keys().copied().collect());
        let after = async {
            self.client.live_nodes().contains(&moved.from).then_some(())?;
            self.client.call_peer(moved.from, &request, address_use).await
        };
        let (counts, after) = tokio::join!(self.count_sessions(&moved), after);
        let reports = moved.addresses.iter().map(|(address, (tenure, unserved))| {
            // The previous owner of a planned move serves until the hook has succeeded.
            let hook_time = hook_times
                .get(address)
                .filter(|_| tenure.reason == MoveReason::OwnerLost);
            let unserved = unserved.map(|time| time + hook_time.copied().unwrap_or_default());
            let counts = counts.get(address).copied().unwrap_or_default();
            let report = MoveReport {
                unserved_milliseconds: unserved.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                resumed_sessions: counts.resumed,
                unconfirmed_sessions: counts.unconfirmed,
                reset_connections: counts.reset,
                ..of_connections(*address, tenure.reason, moved.before.as_ref(), after.as_ref())
            };
            (*address, tenure.epoch, report)
        });
        self.record(reports.collect()).await;
    }

    /// How long the hook of each address took to succeed.
    async fn wait_for_hooks(&self, moved: &Move) -> BTreeMap<IpAddr, Duration> {
        let (began, mut views, mut times) = (Instant::now(), self.views.clone(), BTreeMap::new());
        let all_routed = views.wait_for(|view| {
            let hooks = moved
                .addresses
                .keys()
                .filter_map(|address| Some((*address, view.reports.get(address)?.hook.as_ref()?)));
            let (routed, pending): (Vec<_>, Vec<_>) = hooks.partition(|(_, hook)| hook.routed);
            routed
                .into_iter()
                .for_each(|(address, _)| _ = times.entry(address).or_insert_with(|| began.elapsed()));
            pending.is_empty()
        });
        drop(timeout(STEP * STEPS, all_routed).await);
        times
    }

    /// Counts until a step has changed nothing.
    async fn count_sessions(&self, moved: &Move) -> BTreeMap<IpAddr, MoveCounts> {
        let mut counts = BTreeMap::from_iter(moved.addresses.keys().map(|address| (*address, MoveCounts::default())));
        for step in 0..STEPS {
            let addresses = Vec::from_iter(moved.addresses.keys().copied());
            let found = self.data_path.block_on_forwarder(move |forwarder| {
                BTreeMap::from_iter(
                    addresses
                        .into_iter()
                        .map(|address| (address, forwarder.move_counts(address))),
                )
            });
            let Some(found) = found.await else { break };
            let awaits_packets = step < CONFIRMATION_STEPS && found.values().any(|found| found.unconfirmed > 0);
            if std::mem::replace(&mut counts, found) == counts && !awaits_packets {
                break;
            }
            sleep(STEP).await;
        }
        counts
    }

    /// Proposes the reports once the cluster has recorded their moves, which needs a leader.
    async fn record(&self, reports: Vec<(IpAddr, u32, MoveReport)>) {
        for _ in 0..STEPS {
            let (state, node) = (self.data_path.state(), self.consensus.node_id());
            let is_recorded = |(address, epoch, _): &(IpAddr, u32, MoveReport)| {
                (state.floating_address(*address)).is_none_or(|floating| floating.status.epoch >= *epoch)
            };
            let command = Command::ReportMoves {
                node,
                reports: reports.clone(),
            };
            if reports.iter().all(is_recorded) && self.consensus.propose(command).await.is_ok() {
                return;
            }
            sleep(STEP).await;
        }
    }
}

fn address_use(response: RpcResponse) -> Option<AddressUse> {
    match response {
        RpcResponse::AddressUse(found) => Some(found),
        _ => None,
    }
}

/// The part of a report that follows from the previous owner's responses before and after the move.
fn of_connections(
    address: IpAddr,
    reason: MoveReason,
    before: Option<&AddressUse>,
    after: Option<&AddressUse>,
) -> MoveReport {
    let count = |found: &AddressUse| found.connections.get(&address).copied().unwrap_or(0);
    let same_process = after.filter(|after| before.is_none_or(|before| before.incarnation == after.incarnation));
    let loss_reason = match same_process {
        Some(after) if after.has_second_chance => None,
        Some(_) => Some(LossReason::NoSecondChance),
        // A node that shuts down exits when its connections have ended.
        None if reason == MoveReason::Shutdown && before.is_some_and(|before| before.has_second_chance) => None,
        None => Some(LossReason::NodeLost),
    };
    MoveReport {
        remaining_connections: same_process.filter(|_| loss_reason.is_none()).map_or(0, count),
        lost_connections: if loss_reason.is_some() {
            before.map(count)
        } else {
            Some(0)
        },
        loss_reason,
        stale_neighbors: (after.and_then(|after| after.senders.as_ref()))
            .map(|senders| senders.get(&address).cloned().unwrap_or_default()),
        ..MoveReport::default()
    }
}
