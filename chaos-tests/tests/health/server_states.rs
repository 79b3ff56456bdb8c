//! Promise: each check gives the documented verdict for a real server that is full, starting, stopping, read-only or refusing the login.
//!
//! Needs root, PostgreSQL, PgBouncer, MariaDB with Galera, Redis, Valkey, Postfix, Mosquitto, nginx, BIND, chrony, gRPC for Python and
//! the tools: prlimit.
//!
//! The table is docs/reference/server-states.md.

mod messaging;
mod mysql;
mod postgresql;
mod redis;
mod stateless;

use std::net::SocketAddr;
use std::time::Instant;

use guideway_chaos_tests::{Cluster, healths, manifest, namespace, wait};
use serde_json::{Value, json};

/// More than take an endpoint down if they count as failures.
const FULL_ANSWERS: f64 = 10.0;

/// One check of one server, in a cluster of one node.
struct Check<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    server: SocketAddr,
}

impl<'a> Check<'a> {
    /// The server starts down, so `Up` proves that a probe has passed.
    fn start(cluster: &'a Cluster, name: &'static str, server: SocketAddr, mut active: Value) -> Check<'a> {
        active["interval"] = json!("200ms");
        active["initialState"] = json!("Down");
        let mut backend = manifest::backend(name, &[server]);
        backend["spec"]["healthCheck"] = json!({"active": active});
        cluster.api(0).apply_together(&[
            backend,
            manifest::gateway(name, &[("main", cluster.free_port())]),
            manifest::tcp_route_to_backend(name, name, "main", name),
        ]);
        Check { cluster, name, server }
    }

    /// [`Check::start`] with the login of the user `monitor`.
    fn with_login(
        cluster: &'a Cluster,
        name: &'static str,
        server: SocketAddr,
        mut active: Value,
        password: &str,
    ) -> Check<'a> {
        let login = json!({"username": "monitor", "password": password});
        cluster.api(0).apply(&manifest::check_secret(name, &login));
        active["secretRef"] = json!({"name": name});
        Check::start(cluster, name, server, active)
    }

    /// Waits until a new probe passes, and the server is up.
    fn passes(&self) {
        let began = Instant::now();
        self.wait("passes", |health, node| {
            let probe = &node["lastProbe"];
            let [age_ms, took_us] = ["ageMs", "tookUs"].map(|field| probe[field].as_u64().unwrap_or(u64::MAX));
            let is_new = u128::from(age_ms) + u128::from(took_us / 1000) < began.elapsed().as_millis();
            health == "Up" && is_new && probe["passed"] == true && probe["reason"].is_null() && node["reason"].is_null()
        });
    }

    /// Waits until the server is down with this answer.
    fn fails(&self, answer: &str) {
        self.wait(&format!("fails with {answer:?}"), |health, node| {
            let reason = node["lastProbe"]["reason"].as_str().unwrap_or_default();
            health == "Down" && node["vote"] == "Down" && reason.contains(answer) && !reason.contains("is full")
        });
    }

    /// Calls `fill` until the server gives this answer. It must stay up, and be a problem.
    fn stays_up_while_full(&self, answer: &str, mut fill: impl FnMut()) {
        let since = self.status().expect("a status")["since"].clone();
        let count = || {
            self.cluster
                .sample(&[0], "guideway_health_checks_total", &[("result", "full")])
        };
        let mut first_count = None;
        self.wait(&format!("is full with {answer:?}"), |health, node| {
            assert_eq!(health, "Up", "{node}");
            let reason = node["lastProbe"]["reason"].as_str().unwrap_or_default();
            if !reason.contains("is full") || !reason.contains(answer) {
                fill();
                return false;
            }
            count() >= *first_count.get_or_insert_with(count) + FULL_ANSWERS
        });
        assert_eq!(self.status().expect("a status")["since"], since);
        self.wait_for_warning();
    }

    fn wait_for_warning(&self) {
        let expected = json!([self.server, "Warning"]);
        wait::until(&format!("{} is a problem", self.name), || {
            let problems = self.cluster.api(0).list(&namespace::path("problems"), 100)?;
            let mut full = problems.iter().filter(|problem| problem["reason"] == "EndpointFull");
            let is_listed = full.any(|problem| json!([problem["object"]["name"], problem["severity"]]) == expected);
            is_listed.then_some(()).ok_or_else(|| format!("{problems:?}"))
        });
    }

    /// The type that EndpointHealth shows.
    fn shown_type(&self) -> Value {
        let health = healths::of(self.cluster, 0, self.name, self.server).expect("it is checked");
        health["spec"]["check"]["type"].clone()
    }

    /// Waits for a condition on the cluster's status and the node's results.
    fn wait(&self, what: &str, mut is_met: impl FnMut(&Value, &Value) -> bool) {
        wait::until(&format!("{} {what}", self.name), || {
            let status = self.status()?;
            let is_met = is_met(&status["health"], &status["nodes"][0]);
            is_met.then_some(()).ok_or_else(|| status.to_string())
        });
    }

    /// Unlike a list, a single object has the last probe.
    fn status(&self) -> Result<Value, String> {
        let listed = healths::of(self.cluster, 0, self.name, self.server)?;
        let name = listed["metadata"]["name"].as_str().expect("a name");
        let path = namespace::path(&format!("endpointhealths/{name}"));
        let response = self.cluster.api(0).get(&path).map_err(|error| error.to_string())?;
        Ok(response.json()["status"].clone())
    }
}

fn free_address(cluster: &Cluster, number: u8) -> SocketAddr {
    (cluster.addresses().endpoint(number), cluster.free_port()).into()
}
