//! PostgreSQL workloads: transactions through every node, and load during a node loss.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::postgres::Postgres;
use crate::wait::StopOnDrop;

/// Commits a transaction through each listener, and reads all of them through each.
pub fn transactions_through_each(postgres: &Postgres, listeners: &[SocketAddr]) {
    postgres
        .psql(listeners[0], "create table visits (node int primary key)")
        .expect("psql creates a table");
    for (index, listener) in listeners.iter().enumerate() {
        postgres
            .psql(
                *listener,
                &format!("begin; insert into visits values ({index}); commit"),
            )
            .unwrap_or_else(|failure| panic!("a transaction through {listener}: {failure}"));
    }
    for listener in listeners {
        let seen = postgres.psql(*listener, "select count(*) from visits");
        assert_eq!(seen, Ok(listeners.len().to_string()), "through {listener}");
    }
}

/// Asserts that pgbench and an open transaction on the listener `through` survive `meanwhile`, which kills and restarts
/// another node. Then reads the transaction through `back`, that node's listener.
pub fn assert_traffic_survives(postgres: &Postgres, through: SocketAddr, back: SocketAddr, meanwhile: impl FnOnce()) {
    postgres
        .pgbench(through, &["--initialize", "--scale=1", "--quiet"])
        .expect("pgbench fills its tables");
    let mut session = postgres.psql_session(through);
    session.send("begin; insert into visits values (100);");

    let stop = AtomicBool::new(false);
    let runs = std::thread::scope(|scope| {
        let bench = scope.spawn(|| bench_until(postgres, through, &stop));
        let guard = StopOnDrop(&stop);
        meanwhile();
        drop(guard);
        bench.join().expect("every pgbench run succeeds")
    });
    assert!(
        runs >= 2,
        "pgbench ran with and without a connection for each transaction"
    );

    session.send("commit; select count(*) from visits where node = 100;");
    assert_eq!(session.finish().as_deref(), Ok("1"), "the open session committed");
    let seen = postgres.psql(back, "select count(*) from visits where node = 100");
    assert_eq!(seen.as_deref(), Ok("1"), "through the node that came back");
}

/// Runs pgbench repeatedly, alternating between new and persistent connections. Panics on a failure.
fn bench_until(postgres: &Postgres, through: SocketAddr, stop: &AtomicBool) -> usize {
    let forms: [&[&str]; 2] = [
        &["--client=4", "--transactions=50", "--connect", "--no-vacuum"],
        &["--client=4", "--transactions=250", "--no-vacuum"],
    ];
    let mut runs = 0;
    while runs < forms.len() || !stop.load(Ordering::Relaxed) {
        let report = postgres
            .pgbench(through, forms[runs % forms.len()])
            .unwrap_or_else(|failure| panic!("pgbench run {runs}: {failure}"));
        assert!(
            report.contains("number of failed transactions: 0 "),
            "pgbench run {runs}: {report}"
        );
        runs += 1;
    }
    runs
}
