//! Limits hold while several CPUs run the program at once.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use aya::programs::{TestRun as _, TestRunOptions};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientSettings, GuardSettings, Rate};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, syn, tcp};
use crate::bed::{Node, REDIRECT, client, mode, plan, pool, socket, vip};

const THREADS: usize = 4;
const ROUNDS: u32 = 30_000;

/// Calls `step` from several threads with a function that tells whether the program forwards a frame. Calls with consecutive numbers
/// overlap.
fn race(guard: GuardSettings, step: impl Fn(u32, &dyn Fn(&[u8]) -> bool) + Sync) {
    let settings = ClientSettings {
        guard,
        ..ClientSettings::default()
    };
    let (node, pool) = (Node::start(1, 131_072), pool(true, &[1], mode(ForwardingMode::Nat)));
    node.apply(&plan(socket(true, Protocol::Tcp), pool, settings));
    let (program, next) = (node.program(), AtomicU32::new(0));
    let forwards = |frame: &[u8]| {
        let options = TestRunOptions {
            data_in: Some(frame),
            ..TestRunOptions::default()
        };
        program
            .test_run(options)
            .expect("the program runs")
            .return_value
            .cast_signed()
            == REDIRECT
    };
    let numbers = || std::iter::repeat_with(|| next.fetch_add(1, SeqCst)).take_while(|number| *number < ROUNDS);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| numbers().for_each(|number| step(number, &forwards)));
        }
    });
}

/// The most SYNs that one client got admitted, when each sends four at once.
fn most_admitted(guard: GuardSettings) -> u32 {
    let frames = (0..ROUNDS).zip((1..=4).cycle());
    let frames = frames.map(|(number, port)| syn(SocketAddr::new(client(true, number / 4).ip(), port), vip(true)));
    let frames: Vec<Vec<u8>> = frames.collect();
    let admitted: Vec<AtomicU32> = (0..ROUNDS / 4).map(|_| AtomicU32::new(0)).collect();
    race(guard, |number, forwards| {
        admitted[number as usize / 4].fetch_add(forwards(&frames[number as usize]).into(), SeqCst);
    });
    admitted.into_iter().map(AtomicU32::into_inner).max().unwrap_or(0)
}

#[test]
fn connection_limit_holds_between_cpus() {
    let guard = GuardSettings {
        connections_per_client: Some(2),
        ..GuardSettings::default()
    };
    assert_eq!(most_admitted(guard), 2);
}

#[test]
fn rate_limit_holds_between_cpus() {
    let rate = Rate {
        amount: 1,
        period: Duration::from_secs(3600),
        burst: 2,
    };
    let guard = GuardSettings {
        rate_per_client: Some(rate),
        ..GuardSettings::default()
    };
    assert_eq!(most_admitted(guard), 2);
}

#[test]
fn count_survives_concurrent_release() {
    let guard = GuardSettings {
        connections: Some(1),
        ..GuardSettings::default()
    };
    let frames = (0..ROUNDS).map(|number| client(true, number)).map(|client| {
        let reset = tcp((client, vip(true), IN), "R", (101, None), &[]);
        [syn(client, vip(true)), reset]
    });
    let frames: Vec<[Vec<u8>; 2]> = frames.collect();
    let (is_taken, admitted) = (AtomicBool::new(false), AtomicU32::new(0));
    race(guard, |number, forwards| {
        let [syn, reset] = &frames[number as usize];
        if forwards(syn) {
            assert!(!is_taken.swap(true, SeqCst), "two connections are open");
            admitted.fetch_add(1, SeqCst);
            // The retransmission keeps the connection open for the time of one run.
            forwards(syn);
            is_taken.store(false, SeqCst);
            forwards(reset);
        }
    });
    assert!(admitted.into_inner() > 1);
}
