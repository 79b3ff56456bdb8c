//! Reports match the golden file of the last release, which has [`report`] in hexadecimal; see `docs/reference/compatibility.md`.

use guideway_plan::NodeId;
use guideway_plan::plan::PoolId;
use guideway_plan::values::Uid;

use super::listener;
use crate::core::cluster_limits::{ALL_CLIENTS, LimitKey, Report, Usage};

#[test]
fn report_matches_the_release() {
    let hex = include_str!("../../../../../chaos-tests/released/0.7.0/formats/cluster-limits.txt").trim_end();
    let byte = |offset| u8::from_str_radix(&hex[offset..][..2], 16).expect("hexadecimal digits");
    let golden: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    assert_eq!(Report::decode(&golden), Some(report()));
    assert_eq!(report().encode(), golden);
}

/// It has every kind of limit, and no two fields with the same value.
fn report() -> Report {
    let pool = PoolId {
        route: Uid("route".to_owned()),
        rule: 6,
    };
    let endpoint = "[2001:db8::11]:5432".parse().expect("an address");
    let limits = [
        (LimitKey::Listener(listener()), ALL_CLIENTS),
        (LimitKey::Client(listener()), [198, 51, 100, 7].into()),
        (LimitKey::Route(pool.clone()), ALL_CLIENTS),
        (LimitKey::Endpoint(pool.clone(), endpoint), ALL_CLIENTS),
        (LimitKey::ListenerRate(listener()), ALL_CLIENTS),
        (
            LimitKey::ClientRate(listener()),
            "2001:db8:9::".parse().expect("an address"),
        ),
    ];
    let limits = limits.into_iter().zip(1..).map(|((key, client), number): (_, u32)| {
        let usage = Usage {
            used: 100 * number,
            claim: 100 * number + 1,
            waiting: 100 * number + 2,
            attempts: 100 * number + 3,
            refusals: 100 * number + 4,
            is_active: number.is_multiple_of(2),
        };
        (key, [(client, usage)].into())
    });
    Report {
        node: NodeId(1),
        process: 1 << 63,
        sequence: 70_000,
        heard: vec![NodeId(2), NodeId(3)],
        limits: limits.collect(),
        loads: [(pool, [(endpoint, 9)].into())].into(),
    }
}
