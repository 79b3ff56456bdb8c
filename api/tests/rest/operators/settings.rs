//! Random sequences of what operators do. No operation changes more than it names, a service that is created again equals a new one,
//! applying an export changes nothing, and undoing a revision restores all that it changed. The module `ways` mixes the ways in which
//! one service can be written.

mod cluster;
mod operation;
mod ways;

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use self::cluster::{Cluster, SERVICES, Setting};
use self::operation::{Operation, operations};

#[test]
fn no_operation_does_more_than_it_says() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let mut runner = TestRunner::new(Config {
        cases: 32,
        max_shrink_iters: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    });
    let result = runner.run(&vec((operations(), any::<bool>()), 1..32), |steps| {
        runtime.block_on(play(steps));
        Ok(())
    });
    if let Err(failure) = result {
        panic!("{failure}");
    }
}

/// Each step is an operation, and whether it is undone and then repeated.
async fn play(steps: Vec<(Operation, bool)>) {
    let cluster = Cluster::start().await;
    for service in SERVICES {
        cluster.expose(service).await;
    }
    let new = cluster.in_force();
    for (operation, undoes) in steps {
        let (settings, objects, revision) = (cluster.in_force(), cluster.objects(), cluster.latest_revision());
        // A Drain makes no revision.
        if undoes && !matches!(operation, Operation::Drain(..)) {
            operation.run(&cluster).await;
            if cluster.latest_revision() > revision {
                cluster.undo().await;
                assert_eq!(cluster.objects(), objects, "undoing {operation:?}");
                assert_eq!(cluster.in_force(), settings, "undoing {operation:?}");
            }
        }
        let is_done = operation.run(&cluster).await;
        if let Operation::Delete(service) = operation {
            cluster.expose(service).await;
        }
        let after = cluster.in_force();
        let changed = BTreeSet::from_iter(after.keys().filter(|key| settings[key] != after[key]).copied());
        let named = BTreeSet::from_iter(operation.names().into_iter().filter(|_| is_done));
        assert!(changed.is_subset(&named), "{operation:?} changed {changed:?}");
        match operation {
            Operation::Delete(_) => named
                .iter()
                .for_each(|key| assert_eq!(after[key], new[key], "{key:?} of a new service")),
            Operation::AddPolicy(service, _, setting, _) if is_done => {
                let key: (&str, Setting) = (service, setting);
                assert_ne!(after[&key], new[&key], "{operation:?} is accepted, and not in force");
            }
            Operation::ApplyExport => assert_eq!(cluster.objects(), objects, "applying an export"),
            _ => {}
        }
    }
}
