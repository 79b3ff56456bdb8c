//! A PostgreSQL workload: transactions through every listener.

use std::net::SocketAddr;

use crate::postgres::Postgres;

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
