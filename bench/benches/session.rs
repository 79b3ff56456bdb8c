//! Benchmarks the session state machine and the timer wheel: `cargo bench -p guideway-bench --bench session`.

#![forbid(unsafe_code)]

use std::hint::black_box;

use criterion::{Criterion, criterion_main};
use guideway_dataplane::CloseReason;
use guideway_dataplane::core::selection::Attempt;
use guideway_dataplane::core::session::{Event, Op, Ops, Session, Side, State};
use guideway_dataplane::core::slab::{Key, Slab};
use guideway_dataplane::core::time::Micros;
use guideway_dataplane::core::wheel::{Link, Links, Wheel};
use guideway_plan::plan::Why;

const TIMERS: u32 = 100_000;
const FIRST: Attempt = Attempt {
    entry: 0,
    first: 0,
    number: 1,
    slow: 0,
    sources_tried: 0,
    why: Why::Table,
};

criterion_main!(all);

fn all() {
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("session");
    group.bench_function("a byte each way, from start to close", |bencher| {
        bencher.iter(one_exchange);
    });
    group.bench_function("a message received and sent", |bencher| {
        let mut relaying = connected();
        bencher.iter(|| pass_on(black_box(&mut relaying), Side::Client));
        assert!(
            matches!(relaying.state(), State::Relaying { .. }),
            "messages end nothing"
        );
    });
    group.bench_function(format!("{TIMERS} timers armed and taken"), |bencher| {
        bencher.iter(|| timers(TIMERS));
    });
}

fn connected() -> Session {
    let (mut session, ops) = Session::start(FIRST);
    assert!(matches!(ops, Ops(Some(Op::Connect(_)), None)), "it dials first");
    session.on(Event::Connected { greeted: false });
    session
}

fn pass_on(session: &mut Session, from: Side) -> Ops {
    session.on(Event::Received { from, bulk: false });
    session.on(Event::Sent { to: from.other() })
}

fn one_exchange() -> CloseReason {
    let mut session = connected();
    pass_on(&mut session, Side::Client);
    pass_on(&mut session, Side::Endpoint);
    session.on(Event::Ended { side: Side::Endpoint });
    match session.on(Event::Ended { side: Side::Client }) {
        Ops(Some(Op::Close { reason, .. }), None) => reason,
        ops => unreachable!("both sides ended, and it asks for {ops:?}"),
    }
}

struct Timed(Link);

struct All(Slab<Timed>);

impl Links for All {
    fn link(&mut self, index: u32) -> Option<&mut Link> {
        self.0.tenant_mut(index).map(|timed| &mut timed.0)
    }
}

/// Arms `count` timers over an hour, and expires them.
fn timers(count: u32) {
    let mut all = All(Slab::default());
    let keys: Vec<Key> = (0..count).map(|_| all.0.insert(Timed(Link::default()))).collect();
    let mut wheel = Wheel::new(Micros(0));
    for (number, key) in keys.iter().enumerate() {
        wheel.arm(&mut all, key.index, Micros(36_000 * (number as u64 + 1)));
    }
    let mut taken = 0;
    let mut now = Micros(0);
    while taken < count {
        now = Micros(now.0 + 1_000_000);
        while wheel.take(&mut all, now).is_some() {
            taken += 1;
        }
    }
}
