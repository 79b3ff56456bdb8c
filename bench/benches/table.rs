//! Time to build a table and to look a hash up: `cargo bench -p guideway-bench --bench table`.

#![forbid(unsafe_code)]

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};

use criterion::{BenchmarkId, Criterion, criterion_main};
use guideway_maglev::{Seed, Table, TableSize, Target, Weighted, hash};

const SEED: Seed = Seed(*b"guideway's bench");

criterion_main!(all);

fn all() {
    let mut criterion = Criterion::default().configure_from_args();
    build(&mut criterion);
    look_up(&mut criterion);
}

fn build(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("build");
    for size in [
        TableSize::SMALLEST,
        TableSize::SMALL,
        TableSize::DEFAULT,
        TableSize::LARGEST,
    ] {
        for (targets, weights, weight) in [
            (10, "equal", (|_| 1) as fn(u32) -> u64),
            (10, "1 to 10", |index| u64::from(index) + 1),
            (10, "one of 10, nine of 1", |index| if index == 0 { 10 } else { 1 }),
            (100, "equal", |_| 1),
            (100, "1 to 100", |index| u64::from(index) + 1),
            (1_000, "equal", |_| 1),
            (1_000, "1 to 1000", |index| u64::from(index) + 1),
        ] {
            let input = endpoints(targets, weight);
            let name = BenchmarkId::new(format!("{} rows", size.rows()), format!("{targets} x {weights}"));
            group.bench_function(name, |bencher| {
                bencher.iter(|| Table::build(size, SEED, black_box(&input)).expect("distinct targets"));
            });
        }
    }
}

fn look_up(criterion: &mut Criterion) {
    let table = Table::build(TableSize::DEFAULT, SEED, &endpoints(10, |_| 1)).expect("distinct targets");
    // Scattered rows, like those of real clients.
    let mut last = 0_u64;
    let mut next_hash = || {
        last = last.wrapping_add(0x9e37_79b9_7f4a_7c15);
        last
    };
    let mut group = criterion.benchmark_group("look up");
    group.bench_function("hash of a flow key of 21 bytes", |bencher| {
        bencher.iter(|| hash(SEED, black_box(&[7_u8; 21])));
    });
    group.bench_function("choose", |bencher| bencher.iter(|| table.choose(next_hash())));
    group.bench_function("second candidate", |bencher| {
        bencher.iter(|| table.candidates(next_hash()).nth(1));
    });
}

fn endpoints(count: u32, weight: fn(u32) -> u64) -> Vec<Weighted> {
    (0..count)
        .map(|index| {
            let address = Ipv4Addr::from(0x0a00_0001 + index);
            Weighted {
                target: Target::Endpoint(SocketAddr::new(address.into(), 8080)),
                weight: weight(index),
            }
        })
        .collect()
}
