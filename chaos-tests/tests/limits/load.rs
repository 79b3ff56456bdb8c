//! Promise: two nodes carry the load of three. Node losses under thousands of sessions and a stream of new connections
//! violate no oracle, and leak no memory or file descriptors.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.
//!
//! This is the short version; `make soak` runs `make chaos LOAD=sessions` and `LOAD=flows`.

use guideway_chaos_tests::chaos::{self, Fault, Length, Load, RunConfig, Verdict};

/// Its first steps kill a node, and cut one off.
const SEED: u64 = 2;
const STEPS: usize = 3;

#[test]
fn two_nodes_carry_the_load_of_three() {
    let config = RunConfig {
        seed: SEED,
        length: Length::Steps(STEPS),
        control: None,
        nodes: 3,
        faults: &[Fault::Kill, Fault::CutOff],
        load: Load {
            clients: 100,
            sessions: 300,
            arrivals_per_s: 100,
        },
        spared: Some(0),
    };
    let mut journal = Vec::new();
    let report = chaos::run(&config, &mut journal);
    let journal = String::from_utf8_lossy(&journal);
    assert_eq!(report.verdict, Verdict::Ok, "{report}\n{journal}");
    assert!(report.faults.contains_key(Fault::Kill.name()), "{report}\n{journal}");
    // There were short connections as well as flows and long-lived sessions.
    assert!(report.sessions > 3 * (4 * 100 + 300), "{report}\n{journal}");
}
