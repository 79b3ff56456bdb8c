//! `announce: Hook`: the cores call a provider that is slow, fails, hangs and carries out requests late, while nodes fail.
//!
//! No call may start on a node that is cut off, or with a lower epoch than an earlier one. Once the provider works again, it must route
//! the address to a healthy node that has it, and the nodes that hear that one must have released it.

use std::net::IpAddr;
use std::time::Duration;

use guideway_resources::resource::Announce;
use guideway_vip::core::{HookCall, HookTiming};

use super::segment::{Network, Process, assignments, id};
use super::{FAULTS, Fault, draw};

const NODES: usize = 3;
const TICK: Duration = Duration::from_millis(50);
const TIMING: HookTiming = HookTiming {
    timeout: Duration::from_secs(2),
    interval: Duration::from_secs(2),
};
/// How long the provider misbehaves after each move, fault or repair.
const UNRELIABLE: Duration = Duration::from_secs(3);
/// The delay of a late request.
const LATE: Duration = Duration::from_secs(5);
/// The deadline after that.
const RECOVERY: Duration = Duration::from_secs(9);
/// How long a node may take to notice that it is cut off.
const DETECTION: Duration = Duration::from_millis(500);

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Calls after an owner's first success do nothing.
    NoRepeat,
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// This node started a call without a majority.
    Minority(usize),
    /// A call had this epoch, after one with a higher.
    OldEpoch(u32),
    /// The route's node, and the healthy nodes that have the address.
    Misrouted(Option<usize>, Vec<usize>),
}

/// A call, until its node has the result.
struct Request {
    call: HookCall,
    ends: Duration,
    succeeds: bool,
}

struct World {
    seed: u64,
    control: Option<Control>,
    network: Network,
    /// By node.
    requests: [Option<Request>; NODES],
    /// When the provider changes the route, and to which node.
    changes: Vec<(Duration, usize)>,
    route: Option<usize>,
    epoch: u32,
    last_success: Option<(usize, u32)>,
    calls: u64,
}

/// Runs `steps` faults, each followed by its repair. Returns the number of calls.
///
/// # Errors
/// The first violation, with the fault before it.
pub fn run(seed: u64, steps: u64, control: Option<Control>) -> Result<u64, (Violation, Fault)> {
    let mut addresses = assignments(1, NODES);
    for assignment in &mut addresses {
        (assignment.announce, assignment.hook) = (Announce::Hook, Some("provider".to_owned()));
    }
    let mut world = World {
        seed,
        control,
        network: Network::new(NODES, addresses, None),
        requests: Default::default(),
        changes: Vec::new(),
        route: None,
        epoch: 0,
        last_success: None,
        calls: 0,
    };
    for step in 0..steps {
        let fault = FAULTS[draw(seed, step, 2, FAULTS.len())];
        // A planned move comes first, so that the fault often hits an owner during its first call.
        let target = draw(seed, step, 0, NODES);
        world
            .network
            .assign(|_, assignment| assignment.move_to = Some(id(target)));
        world.advance(4 * TICK).map_err(|violation| (violation, fault))?;
        world.network.assign(|_, assignment| assignment.move_to = None);
        let victim = (target + draw(seed, step, 1, 4) / 3) % NODES;
        for state in [Some(fault), None] {
            world.network.set_fault(victim, state);
            world.settle().map_err(|violation| (violation, fault))?;
        }
    }
    Ok(world.calls)
}

/// The calls in the first hour of a provider that refuses them all, with the default timing.
pub fn calls_in_an_outage() -> usize {
    let mut addresses = assignments(1, NODES);
    for assignment in &mut addresses {
        (assignment.announce, assignment.hook) = (Announce::Hook, Some("provider".to_owned()));
    }
    let (mut network, mut calls) = (Network::new(NODES, addresses, None), 0);
    while network.now() < Duration::from_secs(3600) {
        network.run(10 * TICK);
        let now = network.now();
        for node in 0..NODES {
            let wanted = network.core(node).hook_calls().next();
            if let Some((address, call)) = wanted {
                calls += 1;
                network
                    .core(node)
                    .finish_hook(address, &call, Err("refused".to_owned()), now);
            }
        }
    }
    calls
}

impl World {
    fn advance(&mut self, time: Duration) -> Result<(), Violation> {
        let start = self.network.now();
        while self.network.now() < start + time {
            self.network.run(TICK);
            let now = self.network.now();
            for (_, node) in self.changes.extract_if(.., |(at, _)| *at <= now) {
                self.route = Some(node);
            }
            for node in 0..NODES {
                if self.network.process(node) == Process::Running {
                    self.serve(node, now - start)?;
                }
            }
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), Violation> {
        self.advance(UNRELIABLE + RECOVERY)?;
        // A node that is cut off keeps the address. So does a previous owner that cannot hear of the new one's success.
        let mut holders = self.network.holders().remove(0).1;
        let is_apart = |node| {
            self.route
                .is_some_and(|owner| self.is_path_broken(owner, node) || self.is_path_broken(node, owner))
        };
        holders.retain(|node| !self.is_cut_off(*node) && !is_apart(*node));
        if holders.len() != 1 || self.route != Some(holders[0]) {
            return Err(Violation::Misrouted(self.route, holders));
        }
        Ok(())
    }

    fn is_path_broken(&self, from: usize, to: usize) -> bool {
        self.network.fault(from) == Some(Fault::OnePath) && to == (from + 1) % NODES
    }

    fn is_cut_off(&self, node: usize) -> bool {
        let faults = [
            Fault::Cut,
            Fault::Deaf,
            Fault::Mute,
            Fault::FirewallIn,
            Fault::FirewallOut,
        ];
        self.network.fault(node).is_some_and(|fault| faults.contains(&fault))
    }

    /// Starts, cancels or finishes a node's call. `elapsed` is the time since the last move, fault or repair.
    fn serve(&mut self, node: usize, elapsed: Duration) -> Result<(), Violation> {
        let now = self.network.now();
        self.network.core(node).set_hook_timing(TIMING);
        let wanted: Option<(IpAddr, HookCall)> = self.network.core(node).hook_calls().next();
        let Some((address, call)) = wanted else {
            self.requests[node] = None;
            return Ok(());
        };
        if self.requests[node].as_ref().is_none_or(|request| request.call != call) {
            if self.is_cut_off(node) && elapsed > DETECTION {
                return Err(Violation::Minority(node));
            }
            if call.epoch < self.epoch {
                return Err(Violation::OldEpoch(call.epoch));
            }
            (self.epoch, self.calls) = (call.epoch, self.calls + 1);
            self.requests[node] = Some(self.request(node, call, elapsed < UNRELIABLE));
        }
        if let Some(request) = self.requests[node].take_if(|request| request.ends <= now) {
            let result = request.succeeds.then_some(()).ok_or_else(|| "failed".to_owned());
            if request.succeeds {
                self.last_success = Some((node, request.call.epoch));
            }
            self.network.core(node).finish_hook(address, &request.call, result, now);
        }
        Ok(())
    }

    fn request(&mut self, node: usize, call: HookCall, is_unreliable: bool) -> Request {
        let (now, delay) = (self.network.now(), 6 * TICK);
        let is_skipped = self.control == Some(Control::NoRepeat) && self.last_success == Some((node, call.epoch));
        // The time until the route changes and until the call ends, and its result.
        let (change, duration, succeeds) = match draw(self.seed, self.calls, 3, 4) {
            _ if is_skipped => (None, TICK, true),
            0 if is_unreliable => (None, TICK, false),
            1 if is_unreliable => (None, TIMING.timeout, false),
            2 if is_unreliable => (Some(LATE), TIMING.timeout, false),
            _ => (Some(delay), delay, true),
        };
        self.changes.extend(change.map(|change| (now + change, node)));
        Request {
            call,
            ends: now + duration,
            succeeds,
        }
    }
}
