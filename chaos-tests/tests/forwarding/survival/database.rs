//! PostgreSQL behind a forwarded route, with `pgbench` and a transaction that stays open.

use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, UNCONFIGURED};
use guideway_chaos_tests::postgres::{Postgres, PsqlSession};
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::wait;
use rustix::process::Signal;

/// The source addresses of `pgbench` and of the open transaction.
const CLIENTS: &str = "select client_addr from pg_stat_activity \
    where application_name = 'pgbench' or state = 'idle in transaction'";

pub(crate) struct Database {
    server: Postgres,
    /// Bypasses the nodes.
    direct: SocketAddr,
    route: Route,
}

pub(crate) struct Workload {
    transaction: PsqlSession,
    pgbench: Process,
    database: Database,
}

impl Database {
    /// Applies the route without waiting for it. With NAT nothing is changed on the database host.
    pub(crate) fn start(site: &Site, mode: Mode) -> Database {
        let host = if mode == Mode::Nat { UNCONFIGURED } else { ENDPOINTS[0] };
        let mut route = Route::without_servers(site, "TCP", mode);
        route.set_weights(site, &[(host, 1)]);
        let server = site.lab.inside(host, || {
            Postgres::start_inside(Vec::new(), Ipv4Addr::UNSPECIFIED, route.port)
        });
        let direct = SocketAddr::new(site.lab.v4(host), route.port);
        server
            .pgbench(direct, &["--initialize", "--quiet"])
            .expect("the tables of pgbench");
        server.psql(direct, "create table orders (step text)").expect("a table");
        route.apply(site);
        Database { server, direct, route }
    }

    pub(crate) fn wait_until_programmed(&self, site: &Site) {
        site.lab
            .api(1)
            .wait_condition(&self.route.gateway(), "Programmed", "True");
    }

    pub(crate) fn begin_work(self) -> Workload {
        let target = self.route.target(IPV4);
        let arguments = ["--no-vacuum", "--client=2", "--rate=20", "--time=3600"];
        let pgbench = self.server.start_pgbench(target, &arguments);
        let mut transaction = self.server.psql_session(target);
        transaction.send("begin; insert into orders values ('before');");
        wait::until(&format!("three clients through {}", self.route.name), || {
            let clients = self.server.psql(self.direct, CLIENTS)?;
            let modes: Vec<Mode> = clients
                .lines()
                .filter_map(|line| line.parse().ok())
                .map(Mode::of)
                .collect();
            (modes == [self.route.mode; 3])
                .then_some(())
                .ok_or_else(|| format!("{clients}\n{}", pgbench.tail()))
        });
        Workload {
            transaction,
            pgbench,
            database: self,
        }
    }
}

impl Workload {
    /// Checks that `pgbench` has lost no connection, and commits the transaction.
    pub(crate) fn finish(mut self) {
        let Database { server, direct, route } = &self.database;
        assert!(
            self.pgbench.exited().is_none(),
            "{}: {}",
            route.name,
            self.pgbench.tail()
        );
        // This is how its own timer ends the run.
        self.pgbench.signal(Signal::ALARM);
        assert!(self.pgbench.wait().success(), "{}: {}", route.name, self.pgbench.tail());
        let has_worked = server.psql(*direct, "select count(*) > 0 from pgbench_history");
        assert_eq!(has_worked.as_deref(), Ok("t"), "{}", route.name);

        let steps = || server.psql(*direct, "select string_agg(step, ' ' order by step desc) from orders");
        assert_eq!(
            steps().as_deref(),
            Ok(""),
            "{}: the transaction is still open",
            route.name
        );
        self.transaction.send("insert into orders values ('after'); commit;");
        let output = self.transaction.finish();
        assert_eq!(steps().as_deref(), Ok("before after"), "{}: {output:?}", route.name);
    }
}
