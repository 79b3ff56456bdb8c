//! Upgrades three nodes in place under proxied, NAT and DirectReturn traffic: `GUIDEWAY_BINARY=PREVIOUS upgrade-in-place NEW`.
//! `make test-upgrade` runs it. Needs root, `ip` and `tc`.
//!
//! The only connections that may be lost are those that a node proxies when it loses power.
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "reports its steps")]

use guideway_chaos_tests::binary;
use guideway_chaos_tests::upgrade::mixed::MixedCluster;

fn main() {
    // Removing the lab kills every process whose main thread is in one of its namespaces.
    std::thread::spawn(run).join().expect("the upgrade passes");
}

fn run() {
    let new = std::env::args_os()
        .nth(1)
        .expect("usage: GUIDEWAY_BINARY=PREVIOUS upgrade-in-place NEW");
    let [previous, new] = [binary::guideway(), new.into()].map(|path| path.canonicalize().expect("an existing binary"));
    assert_ne!(previous, new, "GUIDEWAY_BINARY must name the previous release");
    assert!(
        binary::guideway().ends_with("guideway"),
        "the lab finds the previous release on PATH, so name its file guideway"
    );

    let mut cluster = MixedCluster::start();
    println!("three nodes run the previous release");

    // At each power cut both survivors run the other version, so the direction does not depend on which one takes over.
    cluster.upgrade(1, &new);
    println!("upgraded node 1");
    cluster.cycle_power(1);
    println!("power cut: the previous release took over from the new build");
    cluster.upgrade(2, &new);
    println!("upgraded node 2");
    cluster.cycle_power(3);
    println!("power cut: the new build took over from the previous release");

    let (old_level, new_level) = (cluster.supported_level(3), cluster.supported_level(1));
    if new_level > old_level {
        let refusal = cluster
            .guideway(1, "cluster finalize")
            .expect_err("node 3 is not upgraded");
        assert!(refusal.contains("box-3 runs "), "{refusal}");
    }
    cluster.upgrade(3, &new);
    println!("upgraded node 3");
    cluster.upgrade(2, &previous);
    println!("took node 2 back to the previous release");
    cluster.upgrade(2, &new);
    println!("upgraded node 2 again");

    print!("{}", cluster.finalize(old_level, new_level));
    if new_level > old_level {
        let downgrade = cluster.guideway(2, &format!("upgrade --binary '{}'", previous.display()));
        let refusal = downgrade.expect_err("the cluster is finalized");
        assert!(refusal.contains("too old"), "{refusal}");
    }
    // Finalizing may switch the formats between nodes.
    cluster.cycle_power(1);
    println!("power cut: the finalized cluster took over");
    println!("{}", cluster.finish());
    println!("1 passed, 0 failed");
}
