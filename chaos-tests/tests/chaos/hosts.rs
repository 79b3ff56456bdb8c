//! Promise: beside firewalls, network managers and other tc programs, and through faults of single cables, sessions of every mode keep
//! their endpoints, and no lasting failure is silent.
//!
//! Needs root, and firewalld, and systemd, and BIRD, and the tools: ip, nft. `make chaos` draws profiles and steps from a seed.

use std::time::Duration;

use guideway_chaos_tests::chaos::hosts::{self, Cable, Change, Config, Fault, Installed, Network, Step};
use guideway_chaos_tests::chaos::{Length, Report, Verdict};
use guideway_chaos_tests::lab::profile::{Feature, Profile};

/// Each step makes its change, and then gives node 1 the fault.
fn run(seed: u64, network: Network, profile: Profile, steps: &[(Option<Change>, Fault)]) -> (Report, String) {
    let config = Config {
        seed,
        length: Length::Steps(steps.len()),
        network,
        profile,
    };
    let steps = steps.iter().map(|&(change, fault)| Step {
        change,
        fault: Some(fault),
        victim: 1,
        is_fault_first: false,
        duration: Duration::from_secs(match fault {
            Fault::PeerPort => 18,
            // Longer than the BPF program waits for its process.
            Fault::Freeze => 13,
            Fault::Blackhole => 9,
            _ => 1,
        }),
    });
    let mut journal = Vec::new();
    let report = hosts::run(&config, steps, &mut journal);
    (report, String::from_utf8_lossy(&journal).into_owned())
}

fn assert_ok(network: Network, profile: Profile, steps: &[(Option<Change>, Fault)]) {
    let (report, journal) = run(0, network, profile, steps);
    assert_eq!((report.verdict, report.moved), (Verdict::Ok, 0), "{report}\n{journal}");
}

#[test]
fn layer2_on_a_host_with_every_feature() {
    let steps = [
        (Some(Change::Move(1)), Fault::Cut(Cable::Front)),
        (Some(Change::Move(1)), Fault::Remove(Installed::TcxPrograms)),
        (Some(Change::DrainNode(1)), Fault::Reconfigure),
    ];
    assert_ok(Network::Layer2, Profile::of(Feature::ALL), &steps);
}

#[test]
fn bgp_with_replies_through_other_nodes() {
    let steps = [
        (None, Fault::Cut(Cable::Back)),
        (Some(Change::Weights([0, 1, 1])), Fault::Kill),
    ];
    assert_ok(Network::Bgp, Profile::of([Feature::Tcx, Feature::Distance]), &steps);
}

#[test]
fn bgp_survives_the_loss_of_either_cable_and_of_raft() {
    let steps = [
        (None, Fault::Cut(Cable::Front)),
        (Some(Change::Weights([1, 2, 0])), Fault::Cut(Cable::Back)),
        // Without a leader the node hands its Layer 2 source addresses over, and withdraws.
        (Some(Change::Weights([2, 1, 1])), Fault::PeerPort),
    ];
    assert_ok(Network::Bgp, Profile::of([Feature::TwoNics]), &steps);
}

#[test]
fn bgp_with_health_checks_survives_a_pulled_cable_and_a_long_freeze() {
    const WITH_HEALTH_CHECKS: u64 = 1;
    let steps = [(None, Fault::Pull(Cable::Back)), (None, Fault::Freeze)];
    let profile = Profile::of([Feature::TwoNics]);
    let (report, journal) = run(WITH_HEALTH_CHECKS, Network::Bgp, profile, &steps);
    assert_eq!((report.verdict, report.moved), (Verdict::Ok, 0), "{report}\n{journal}");
}

#[test]
fn two_nodes_and_a_witness() {
    let steps = [
        (Some(Change::Move(1)), Fault::PowerCut),
        (Some(Change::DrainAndUpgrade(3)), Fault::Cut(Cable::Back)),
    ];
    assert_ok(Network::Layer2, Profile::of([Feature::Witness]), &steps);
}

#[test]
fn silent_failure_is_caught() {
    let (report, journal) = run(0, Network::Layer2, Profile::default(), &[(None, Fault::Blackhole)]);
    assert_eq!(report.verdict, Verdict::Violated, "{report}\n{journal}");
    assert!(journal.contains("silent failure: tcp-nat"), "{report}\n{journal}");
}
