//! Floating addresses: the cores of `guideway-vip` on a simulated segment, under faults that a seed draws.
//!
//! After each fault and each repair the oracle looks at the kernels that a client can reach: no address may be on two of them, or on
//! none while a node could serve it. A repair must move no address that had one owner.

pub mod placement;
pub mod provider;
mod segment;

use std::net::IpAddr;
use std::time::Duration;

use guideway_maglev::{Seed, hash};

use self::segment::{Network, Process, assignments};

/// The deadline for one owner after a single fault.
const ONE_FAULT: Duration = Duration::from_secs(3);

/// The deadline when faults overlap: a dead process's lease may have to expire before probes go unanswered.
const SEVERAL_FAULTS: Duration = Duration::from_secs(6);

/// A stalled node hands its addresses over several steps after its fault, and so possibly at the moment of a check. It then keeps them
/// for less than this, to deliver replies.
const HANDOVER: Duration = Duration::from_millis(400);

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// The kernel keeps an address that is not renewed.
    NoLease,
    /// No other host ever answers, so a node without a majority takes nothing.
    NoWitness,
}

/// A fault on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Its process and its addresses are gone.
    PowerCut,
    /// Its process is gone; the kernel still answers.
    Kill,
    /// Its process is stopped; the kernel still answers.
    Freeze,
    /// It neither sends nor receives, with carrier.
    Cut,
    /// It receives nothing.
    Deaf,
    /// Nothing that it sends arrives.
    Mute,
    /// A firewall drops the heartbeats to it.
    FirewallIn,
    /// A firewall drops its own heartbeats.
    FirewallOut,
    /// Its heartbeats do not reach the next node.
    OnePath,
    /// It is drained.
    Drain,
    /// It stops applying the log, while the others continue.
    Stall,
}

const FAULTS: [Fault; 11] = [
    Fault::PowerCut,
    Fault::Kill,
    Fault::Freeze,
    Fault::Cut,
    Fault::Deaf,
    Fault::Mute,
    Fault::FirewallIn,
    Fault::FirewallOut,
    Fault::OnePath,
    Fault::Drain,
    Fault::Stall,
];

/// An ownership violation, with the nodes that have the address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// More than one node answers.
    TwoOwners(IpAddr, Vec<usize>),
    /// No node answers, although one could.
    NoOwner(IpAddr),
    /// An address moved without a cause.
    Moved(IpAddr, Vec<usize>),
}

/// A violation, and the faults and repairs (`None`) of each node that led to it.
pub type Failure = (Violation, Vec<(usize, Option<Fault>)>);

/// Runs `steps` steps on three or five nodes, depending on the seed. Returns the number of ownership changes.
///
/// # Errors
/// The first violation.
pub fn run(seed: u64, steps: u64, control: Option<Control>) -> Result<usize, Failure> {
    let draw = |step, what, bound| draw(seed, step, what, bound);
    let count = [3, 3, 5][draw(0, 0, 3)];
    let mut network = Network::new(count, assignments(3, count), control);
    let (mut history, mut moves) = (Vec::new(), 0);
    network.run(ONE_FAULT);
    check_ownership(&network).map_err(|violation| (violation, Vec::new()))?;
    for step in 1..=steps {
        let node = draw(step, 0, count);
        let repaired = network.fault(node);
        let fault = repaired.is_none().then(|| FAULTS[draw(step, 1, FAULTS.len())]);
        let (before, others) = (
            network.holders(),
            (0..count)
                .filter(|other| *other != node && network.fault(*other).is_some())
                .count(),
        );
        history.push((node, fault));
        network.set_fault(node, fault);
        // At a different phase of the heartbeats each time.
        let phase = Duration::from_millis(draw(step, 2, 100) as u64);
        network.run(if others == 0 { ONE_FAULT } else { SEVERAL_FAULTS });
        if let Err(Violation::TwoOwners(_, holders)) = check_ownership(&network)
            && holders
                .iter()
                .any(|holder| network.fault(*holder) == Some(Fault::Stall))
        {
            network.run(HANDOVER);
        }
        check_ownership(&network).map_err(|violation| (violation, history.clone()))?;
        for ((address, was), (_, is)) in before.into_iter().zip(network.holders()).filter(|(was, is)| was != is) {
            moves += 1;
            let is_harmless = fault.is_none() || fault == Some(Fault::OnePath) || !was.contains(&node);
            if others == 0 && is_harmless && repaired != Some(Fault::Stall) {
                return Err((Violation::Moved(address, is), history));
            }
        }
        network.run(phase);
    }
    Ok(moves)
}

/// A number below `bound` that depends only on the arguments.
fn draw(seed: u64, step: u64, what: u64, bound: usize) -> usize {
    let number = hash(Seed([0; 16]), [seed, step, what].map(u64::to_le_bytes).as_flattened());
    usize::try_from(number % bound as u64).unwrap_or(0)
}

/// The oracle.
fn check_ownership(network: &Network) -> Result<(), Violation> {
    let reachable = |node: &usize| !matches!(network.fault(*node), Some(Fault::Cut | Fault::Deaf | Fault::Mute));
    let could_serve = |node| {
        reachable(&node)
            && network.process(node) == Process::Running
            && !matches!(network.fault(node), Some(Fault::Drain | Fault::Stall))
    };
    for (address, holders) in network.holders() {
        // A node that is cut off must let go too, or there are two owners when its link returns.
        if holders.len() > 1 {
            return Err(Violation::TwoOwners(address, holders));
        }
        if !holders.iter().any(reachable) && (0..network.size()).any(could_serve) {
            return Err(Violation::NoOwner(address));
        }
    }
    Ok(())
}
