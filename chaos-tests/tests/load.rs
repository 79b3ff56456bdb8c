//! Promise: two nodes carry the load of three. While thousands of sessions are held and connections come and go, nodes are lost,
//! and nothing is lost that could be kept; when all have gone, memory and descriptors are what they were.
//!
//! This is the short form, with small numbers: `make chaos LOAD=sessions` and `LOAD=flows` have the whole load, and run in
//! `make soak`. Needs root, which makes network namespaces, and the tools: ip, nft.
//! Runs alone: its load needs both cores.

use guideway_chaos_tests::chaos::{self, Fault, Length, Load, Verdict, Wanted};

/// Its first steps kill a node, and cut one off.
const SEED: u64 = 2;
const STEPS: usize = 3;

#[test]
fn two_nodes_carry_the_load_of_three() {
    let wanted = Wanted {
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
    let report = chaos::run(&wanted, &mut journal);
    let journal = String::from_utf8_lossy(&journal);
    assert_eq!(report.verdict, Verdict::Ok, "{report}\n{journal}");
    assert!(report.faults.contains_key(Fault::Kill.name()), "{report}\n{journal}");
    // Beside flows and held sessions.
    assert!(report.sessions > 3 * (4 * 100 + 300), "{report}\n{journal}");
}
