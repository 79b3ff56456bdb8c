//! Promise: a node that lists sessions while it applies changes never deadlocks.

use std::sync::atomic::{AtomicBool, Ordering};

use guideway_chaos_tests::{Cluster, manifest};

/// A race needs many tries.
const LISTS_PER_READER: usize = 1500;
const THREADS: usize = 4;

#[test]
fn session_lists_do_not_block_the_state_machine() {
    let cluster = Cluster::start_single();
    let (api, is_done) = (&cluster.api(0), &AtomicBool::new(false));
    let read = || {
        for _ in 0..LISTS_PER_READER {
            let response = api.get("/apis/guideway.dev/v1alpha1/sessions?limit=1");
            assert_eq!(response.expect("the node answers").status, 200);
        }
    };
    let write = move |writer: usize| {
        for number in (0_u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            api.apply(&manifest::config_map(&format!("writer-{writer}"), &number.to_string()));
        }
    };
    std::thread::scope(|scope| {
        for writer in 0..THREADS {
            scope.spawn(move || write(writer));
        }
        let readers = [(); THREADS].map(|()| scope.spawn(read));
        let has_passed = readers.map(|reader| reader.join().is_ok());
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(has_passed, [true; THREADS]);
    });
}
