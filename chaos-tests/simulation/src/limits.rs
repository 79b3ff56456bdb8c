//! Cluster-wide limits: the proxy's coordinators on a simulated network, with 1 000 attempts a second.
//!
//! A run moves the traffic between the nodes, delays and drops reports, kills a node and cuts one off. After every
//! admission the oracle compares the total with the limit, and at fixed times it checks that the limit is used.

mod network;

use std::time::Duration;

use guideway_dataplane::core::cluster_limits::{Definition, LimitKey};
use guideway_plan::plan::{ListenerName, Rate};

use self::network::{Network, Traffic};

const LIMIT: u32 = 100;
/// What must be admitted while more than the limit is offered.
const MINIMUM: u32 = 90;
const SECOND: Duration = Duration::from_secs(1);
/// The deadline for a dead node's connections to stop counting.
const DEAD_NODE: Duration = Duration::from_secs(3);

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Reports carry usage but no claims, so a node takes whatever was unused at the last exchange.
    NoClaims,
    /// A dead node's last report keeps arriving, so its lease never expires.
    NoExpiry,
    /// Reports carry no demand, so spare capacity stays where it is.
    NoDemand,
}

/// A broken invariant, with the phase of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// So many connections were open, or tokens taken.
    Exceeded(&'static str, u32),
    /// Only so many were admitted.
    Underused(&'static str, u32),
}

/// Runs a connection limit and a rate limit. The seed selects the cluster's size, the kind of limit and all delays.
///
/// # Errors
/// An invariant is broken.
pub fn run(seed: u64, control: Option<Control>) -> Result<(), Violation> {
    let name = ListenerName {
        namespace: "default".to_owned(),
        gateway: "edge".to_owned(),
        listener: "sql".to_owned(),
    };
    let (connections, tokens) = if seed.is_multiple_of(2) {
        (LimitKey::Listener(name.clone()), LimitKey::ListenerRate(name))
    } else {
        (LimitKey::Client(name.clone()), LimitKey::ClientRate(name))
    };
    let nodes = if seed % 3 == 2 { 5 } else { 3 };
    let limit = (connections, Definition::connections(LIMIT, false));
    let mut network = Network::new(seed, nodes, limit, control);
    moving_traffic(&mut network)?;
    node_loss(&mut network)?;
    partition(&mut network)?;
    let rate = Definition::rate(Rate {
        amount: LIMIT.into(),
        period: SECOND,
        burst: LIMIT.into(),
    });
    moving_rate(&mut Network::new(seed, nodes, (tokens, rate), control))
}

fn expect_used(phase: &'static str, admitted: u32) -> Result<(), Violation> {
    (admitted >= MINIMUM)
        .then_some(())
        .ok_or(Violation::Underused(phase, admitted))
}

fn moving_traffic(network: &mut Network) -> Result<(), Violation> {
    let (all, one) = (network.all(), network.draw_node());
    for (phase, nodes) in [("one node", vec![one]), ("all nodes", all.clone())] {
        network.close_all();
        network.run(phase, &Traffic::lasting(nodes), SECOND / 2)?;
        expect_used(phase, network.open())?;
    }
    network.close_all();
    let other = (one + 1) % all.len();
    for (phase, nodes) in [("churn", all.clone()), ("churn on one node", vec![other])] {
        let traffic = Traffic::churning(nodes);
        network.run(phase, &traffic, SECOND)?;
        let mean = network.run(phase, &traffic, SECOND)?.mean_open;
        expect_used(phase, mean)?;
    }
    // Nothing is promised here but the limit.
    network.is_congested = true;
    for nodes in [all.clone(), vec![one], all] {
        network.close_all();
        network.run("congestion", &Traffic::churning(nodes), SECOND)?;
    }
    network.is_congested = false;
    network
        .run("congestion", &Traffic::lasting(Vec::new()), SECOND)
        .map(drop)
}

fn node_loss(network: &mut Network) -> Result<(), Violation> {
    let victim = network.draw_node();
    network.close_all();
    network.run("before the loss", &Traffic::lasting(vec![victim]), SECOND)?;
    expect_used("before the loss", network.open())?;
    network.kill(victim);
    network.run("node loss", &Traffic::lasting(network.all_but(victim)), DEAD_NODE)?;
    expect_used("node loss", network.open())?;
    network.start(victim);
    network
        .run("restart", &Traffic::lasting(network.all()), SECOND)
        .map(drop)
}

fn partition(network: &mut Network) -> Result<(), Violation> {
    let (victim, all) = (network.draw_node(), Traffic::lasting(network.all()));
    let share = LIMIT.div_ceil(u32::try_from(network.all().len()).unwrap_or(1));
    network.close_all();
    network.run("before the partition", &Traffic::lasting(Vec::new()), 4 * SECOND)?;
    (network.cut_off, network.tolerance) = (Some(victim), share);
    network.run("partition", &all, DEAD_NODE + SECOND)?;
    expect_used("partition", network.open() - network.open_on(victim))?;
    match network.open_on(victim) {
        open if open > share => return Err(Violation::Exceeded("cut off", open)),
        open if open < share => return Err(Violation::Underused("cut off", open)),
        _ => network.cut_off = None,
    }
    network.run("healing", &Traffic::lasting(Vec::new()), 2 * SECOND)?;
    network.tolerance = 0;
    network.run("healed", &all, SECOND)?;
    network.close_all();
    network.run("healed", &Traffic::lasting(Vec::new()), SECOND / 2)?;
    network.run("healed", &all, SECOND)?;
    expect_used("healed", network.open())
}

fn moving_rate(network: &mut Network) -> Result<(), Violation> {
    let one = network.draw_node();
    let phases = [
        ("rate on one node", vec![one]),
        ("rate on all nodes", network.all()),
        ("rate on another node", vec![(one + 1) % network.all().len()]),
    ];
    for (phase, nodes) in phases {
        let traffic = Traffic::churning(nodes.clone());
        network.run(phase, &traffic, 2 * SECOND)?;
        let admitted = network.run(phase, &traffic, 2 * SECOND)?.admitted;
        expect_used(phase, admitted.iter().sum::<u32>() / 2)?;
        // No node starves.
        if let Some(node) = nodes.into_iter().find(|node| admitted[*node] < 10) {
            return Err(Violation::Underused(phase, admitted[node]));
        }
    }
    Ok(())
}
