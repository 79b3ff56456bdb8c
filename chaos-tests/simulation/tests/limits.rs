//! Cluster-wide limits are never exceeded and are used to 90 %, and a dead node stops counting within 3 s. The oracle
//! notices when that is not so.

use guideway_simulation::limits::{Control, Violation, run};

#[test]
fn cluster_limits_hold_under_faults() {
    let seeds = if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        600
    } else {
        6
    };
    let failures = (0..seeds).filter_map(|seed| Some((seed, run(seed, None).err()?)));
    assert_eq!(failures.collect::<Vec<_>>(), []);
}

fn violations(control: Control) -> impl Iterator<Item = Violation> {
    (0..12).filter_map(move |seed| run(seed, Some(control)).err())
}

#[test]
fn missing_claims_are_detected_as_excess() {
    assert!(violations(Control::NoClaims).any(|found| matches!(found, Violation::Exceeded(..))));
}

#[test]
fn missing_expiry_is_detected_after_node_loss() {
    assert!(violations(Control::NoExpiry).any(|found| matches!(found, Violation::Underused("node loss", _))));
}

#[test]
fn missing_demand_is_detected_as_underuse() {
    assert!(violations(Control::NoDemand).any(|found| matches!(found, Violation::Underused(..))));
}
