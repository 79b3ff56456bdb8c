//! Rebalances: the planner of `guideway-duties` against the real state machine and tables, with clients that reconnect.
//!
//! A seed draws weights, skew, pace, reconnect delays, the nodes' lag, and when leaders and a node are lost. The oracle checks the pace
//! and the order of every round's closes, and at the end the balance, the number of closes and the tables.

mod clients;
mod cluster;
mod outage;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_duties::rebalance::Planner;
use guideway_maglev::{Seed, hash};
use guideway_resources::resource::{RebalancePhase, RebalanceStatus};

use self::clients::Clients;
use self::cluster::Cluster;
use self::outage::{End, Outage};
use crate::action::NODES;

const TICK_MS: u64 = 100;
const ROUND_MS: u64 = 1000;

/// Far longer than any drawn Rebalance needs.
const DEADLINE_MS: u64 = 900_000;

/// A condition under which balance is hard or impossible to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The route has client-IP affinity.
    Affinity,
    /// The endpoints that lack connections refuse them.
    Refusing,
    /// They accept connections, and close them at once.
    ClosingAtOnce,
    /// Clients do not reconnect.
    NoReconnects,
    /// A live node sends no counts.
    Unresponsive,
    /// A live node misses every third count, and a few clients do not reconnect.
    MissedCounts,
    /// A node is lost and comes back, again and again.
    Flapping,
    /// The route has DirectReturn, and its listener is flooded.
    Flooded,
    /// The route is deleted after the Rebalance was created.
    RouteDeleted,
}

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Nodes keep the tables from before the Rebalance.
    NoSteering,
    /// Nodes close connections regardless of their idle time.
    AnyOrder,
}

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A round closed this many connections, which is more than the pace.
    TooFast(u64),
    /// A connection was closed while a much idler one to its endpoint stayed.
    NotIdlest,
    /// A connection was closed while those of a lost node were resuming.
    ClosedDuringRecovery,
    /// More than 1.2 times the minimum was closed; has both numbers.
    TooManyCloses(u64, u64),
    /// The status reports fewer closes than there were.
    Undercounted,
    /// The phase is `Balanced`, and these counts are not.
    Unbalanced(Vec<u64>),
    /// The tables did not return to the route's weights.
    StillSteered,
    /// The Rebalance did not end.
    Unfinished,
}

/// The end of a run.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The Rebalance's last status.
    pub status: RebalanceStatus,
    /// The connections at the start.
    pub connections: u64,
    /// The connections that were closed.
    pub closed: u64,
}

/// A counter-based random generator.
struct Draws {
    seed: u64,
    drawn: u64,
}

struct Run {
    draws: Draws,
    cluster: Cluster,
    clients: Clients,
    planner: Option<Planner>,
    pace: u64,
    obstacle: Option<Obstacle>,
    origin: Instant,
}

/// Runs one Rebalance to its end.
///
/// # Errors
/// If an invariant is violated.
pub fn run(seed: u64, obstacle: Option<Obstacle>, control: Option<Control>) -> Result<Summary, Violation> {
    let mut draws = Draws { seed, drawn: 0 };
    let weights: Vec<u64> = (0..2 + draws.below(7)).map(|_| 1 + draws.below(3)).collect();
    let pace = [50, 200, 1000][draws.index(3)];
    let lags = [(); NODES].map(|()| draws.below(4) * TICK_MS);
    let mut run = Run {
        cluster: Cluster::new(&weights, pace, lags, obstacle, control),
        clients: Clients::new(&mut draws, weights.len(), obstacle, control),
        draws,
        planner: None,
        pace,
        obstacle,
        origin: Instant::now(),
    };
    let connections = run.clients.counts().iter().sum();
    let loses_node = obstacle.is_none() && control.is_none() && run.draws.below(4) == 0;
    let outages = match obstacle {
        Some(Obstacle::Flapping) => Outage::flapping(&mut run.draws),
        _ => Vec::from_iter(loses_node.then(|| Outage::lasting(&mut run.draws))),
    };
    for now in (0..DEADLINE_MS / TICK_MS).map(|tick| tick * TICK_MS) {
        outages.iter().for_each(|outage| run.follow(*outage, now));
        run.cluster.advance(now);
        run.clients.reconnect(&run.cluster, now, &mut run.draws);
        if now.is_multiple_of(ROUND_MS) {
            let closed = run.clients.closed();
            run.round(now)?;
            let is_recovering = outages.iter().any(|outage| outage.is_recovering(now));
            if is_recovering && run.clients.closed() > closed {
                return Err(Violation::ClosedDuringRecovery);
            }
        }
        if run.cluster.rebalance().is_finished() {
            return run.finish(&weights, connections, !outages.is_empty(), now);
        }
    }
    Err(Violation::Unfinished)
}

impl Run {
    /// The lost node is the leader, so the next one knows only the replicated state.
    fn follow(&mut self, outage: Outage, now: u64) {
        if outage.lost_at == now {
            self.planner = None;
            self.cluster.lose_node(0, now);
            self.clients.lose_node(0, now, &mut self.draws);
        }
        match outage.end {
            End::Return(time) if time == now => self.cluster.return_node(0, now),
            End::Restart(time) if time == now => self.cluster.restart_node(0, now),
            End::Never | End::Return(_) | End::Restart(_) => {}
        }
    }

    /// The leader is sometimes lost between its report and its closes, or after them.
    fn round(&mut self, now: u64) -> Result<(), Violation> {
        let (rebalance, instant) = (self.cluster.rebalance(), self.origin + Duration::from_millis(now));
        let count = |node: usize| self.clients.count(node, self.cluster.plan(node, now).generation, now);
        let mut counts: BTreeMap<_, _> = (self.cluster.running())
            .map(|node| (Cluster::id(node), count(node)))
            .collect();
        let misses_count = self.obstacle == Some(Obstacle::MissedCounts) && now.is_multiple_of(3 * ROUND_MS);
        if misses_count || self.obstacle == Some(Obstacle::Unresponsive) {
            counts.pop_last();
        }
        let mut planner = self.planner.take().unwrap_or_else(|| Planner::new(&rebalance, instant));
        let step = planner.step(self.cluster.state(), &rebalance, &counts, instant);
        if let Some(report) = step.report(&rebalance) {
            self.cluster.commit(report, now);
        }
        let fate = if step.closes.is_empty() {
            u64::MAX
        } else {
            self.draws.below(16)
        };
        if fate == 0 {
            return Ok(());
        }
        let closed = self.clients.close(&step.closes, now, &mut self.draws)?;
        if closed > self.pace {
            return Err(Violation::TooFast(closed));
        }
        planner.record_closed(closed, instant);
        self.planner = (fate != 1).then_some(planner);
        Ok(())
    }

    fn finish(
        mut self,
        weights: &[u64],
        connections: u64,
        has_lost_node: bool,
        now: u64,
    ) -> Result<Summary, Violation> {
        let (status, closed) = (self.cluster.rebalance().status.clone(), self.clients.closed());
        // The reconnects from a lost node are steered too, and may overshoot.
        if 5 * closed > 6 * status.minimum && !has_lost_node {
            return Err(Violation::TooManyCloses(closed, status.minimum));
        }
        if status.closed < closed {
            return Err(Violation::Undercounted);
        }
        let counts = self.clients.counts();
        let (total, total_weight) = (counts.iter().sum::<u64>(), weights.iter().sum::<u64>());
        let is_within =
            |(count, weight): (&u64, &u64)| 10 * (count * total_weight).abs_diff(total * weight) <= total * weight;
        if status.phase == RebalancePhase::Balanced && !counts.iter().zip(weights).all(is_within) {
            return Err(Violation::Unbalanced(counts));
        }
        (0..50).for_each(|tick| self.cluster.advance(now + tick * TICK_MS));
        if self.obstacle != Some(Obstacle::RouteDeleted) && !self.cluster.has_original_table() {
            return Err(Violation::StillSteered);
        }
        Ok(Summary {
            status,
            connections,
            closed,
        })
    }
}

impl Draws {
    fn below(&mut self, bound: u64) -> u64 {
        self.drawn += 1;
        let input = [self.seed.to_le_bytes(), self.drawn.to_le_bytes()];
        hash(Seed([0; 16]), input.as_flattened()) % bound
    }

    fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }
}
