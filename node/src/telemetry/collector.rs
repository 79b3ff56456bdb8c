//! Metrics that are computed at each scrape: the standard `process_*` family, and the cluster as this node sees it.
//!
//! They bypass the recorder, so they show one moment of the state, and a counter may have fractions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use guideway_consensus::Consensus;
use guideway_metrics::{Metric, MetricKind};
use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ListenerService, TlsHandling};
use guideway_plan::traffic::Key;
use guideway_resources::certificate::certificate_info;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::Announce;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::inventory::{Availability, inventory_with};
use guideway_state::problems::{self, Entry, Severity};
use guideway_state::serving::{self, Problems};

use crate::data_path::CurrentPlan;
use crate::system::process::ProcessStats;

guideway_metrics::declare! {
    /// Every metric of this module.
    pub(super) const ALL = [];

    CPU: Counter("process_cpu_seconds_total", Seconds, []) =
        "User and system CPU time";
    OPEN_FDS: Gauge("process_open_fds", Count, []) =
        "Open file descriptors";
    MAX_FDS: Gauge("process_max_fds", Count, []) =
        "File descriptor limit";
    RESIDENT: Gauge("process_resident_memory_bytes", Bytes, []) =
        "Resident memory";
    VIRTUAL: Gauge("process_virtual_memory_bytes", Bytes, []) =
        "Virtual memory";
    START_TIME: Gauge("process_start_time_seconds", Seconds, []) =
        "Unix time at which the process started";
    THREADS: Gauge("process_threads", Count, []) =
        "Threads";
    VOTERS: Gauge("guideway_cluster_voters", Count, []) =
        "Voting members";
    VOTERS_REACHABLE: Gauge("guideway_cluster_voters_reachable", Count, []) =
        "Voting members that this node reaches, itself included";
    NODE_LIVE: Gauge("guideway_cluster_node_live", Count, ["node"]) =
        "1 if the cluster considers the member live, otherwise 0";
    ADDRESS_OWNERS: Gauge("guideway_cluster_address_owners", Count, ["address", "pool"]) =
        "Nodes that announce a floating address of a Layer2, BGP or Hook address pool";
    ADDRESS_HOOK_FAILURES: Gauge("guideway_cluster_address_hook_failures", Count, ["address", "pool"]) =
        "Consecutive failed hook calls of a floating address's owner";
    ROUTE_ENDPOINTS: Gauge("guideway_cluster_route_endpoints", Count, ["route", "protocol"]) =
        "Endpoints of a route that a listener serves";
    ROUTE_ENDPOINTS_UP: Gauge("guideway_cluster_route_endpoints_up", Count, ["route", "protocol"]) =
        "Endpoints of a route that take new sessions: not down, draining or on standby";
    WRITER: Gauge("guideway_cluster_writer", Count, ["backend", "endpoint"]) =
        "1 for the writer of a Backend with singleWriter; 0 with an empty endpoint while it has none";
    WRITER_EPOCH: Gauge("guideway_cluster_writer_epoch", Count, ["backend"]) =
        "The epoch of a Backend with singleWriter, which rises with each new writer";
    PROBLEM: Gauge("guideway_cluster_problem", Count, ["scope", "name", "reason", "state"]) =
        "1 for each problem that `guideway status` lists, except those of hosts and of the quorum. scope is route, listener, gateway, \
         endpoint, namespace, node, address, source, drain or cluster, and state is down or degraded";
    CERTIFICATE_EXPIRES: Gauge("guideway_cluster_certificate_expires_seconds", Seconds, ["secret"]) =
        "Expiry of a certificate that a listener presents to clients or endpoints, as a Unix timestamp";
    ACME_RENEWABLE: Gauge("guideway_cluster_acme_certificate_renewable", Count, ["certificate", "secret"]) =
        "0 while the orders of an ACMECertificate fail or cannot start, otherwise 1";
    ACME_FAILURES: Gauge("guideway_cluster_acme_certificate_failures", Count, ["certificate", "secret"]) =
        "Consecutive failed orders of an ACMECertificate";
    ACME_LIFETIME_LEFT: Gauge("guideway_cluster_acme_certificate_lifetime_left_ratio", Count, ["certificate", "secret"]) =
        "Share of the lifetime that the certificate of an ACMECertificate has left, from 1 to 0";
}

/// Renders the metrics. Clones share their sources.
#[derive(Clone, Default)]
pub(crate) struct Collector(Arc<Mutex<Option<(Consensus, CurrentPlan)>>>);

/// Samples in the text exposition format, by metric name.
#[derive(Default)]
struct Page(BTreeMap<&'static str, String>);

impl Collector {
    /// From now on the cluster's metrics are rendered too.
    pub(crate) fn follow(&self, consensus: Consensus, current_plan: CurrentPlan) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((consensus, current_plan));
    }

    pub(super) fn render(&self, process: Option<ProcessStats>) -> String {
        let mut page = Page::default();
        if let Some(stats) = process {
            page.process(&stats);
        }
        let sources = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((consensus, current_plan)) = sources {
            let quorum = consensus.quorum();
            page.add(&VOTERS, &[], quorum.voters as f64);
            page.add(&VOTERS_REACHABLE, &[], quorum.reachable as f64);
            let state = consensus.state();
            page.members(&state);
            page.writers(&state);
            let now = consensus.agreed_time();
            page.acme_certificates(&state, now.into());
            let mut problems = problems::list(&state, now);
            // Each node reports the faults of its own host.
            if let Some(node) = state.node(consensus.node_id()) {
                let own = consensus.local_stats();
                let entry = |(reason, explanation)| Entry::of_node(&node.facts.name, reason, explanation, None);
                problems.extend(own.explained_problems().map(entry));
            }
            page.problems(&problems);
            if let Some(plan) = current_plan.get() {
                page.routes(&state, &plan, &serving::problems(&state, now));
                page.certificates(&state, &plan);
            }
        }
        page.0.into_values().collect()
    }
}

impl Page {
    fn process(&mut self, stats: &ProcessStats) {
        // Each reading differs by some milliseconds, which `changes()` would take for a restart.
        static STARTED: OnceLock<f64> = OnceLock::new();
        self.add(&START_TIME, &[], *STARTED.get_or_init(|| stats.start_time_seconds));
        self.add(&CPU, &[], stats.cpu_seconds);
        self.add(&OPEN_FDS, &[], stats.open_fds);
        self.add(&MAX_FDS, &[], stats.max_fds);
        self.add(&RESIDENT, &[], stats.resident_bytes);
        self.add(&VIRTUAL, &[], stats.virtual_bytes);
        self.add(&THREADS, &[], stats.threads);
    }

    /// The members, and the floating addresses that they own.
    fn members(&mut self, state: &State) {
        for (_, record) in state.nodes() {
            self.add(
                &NODE_LIVE,
                &[record.facts.name.as_str()],
                f64::from(u8::from(record.live)),
            );
        }
        for object in state.list(Kind::FloatingAddress, None, None) {
            if let Object::FloatingAddress(address) = object
                && address.status.announce != Announce::None
            {
                let labels = [address.metadata.name.as_str(), address.status.pool.as_str()];
                self.add(&ADDRESS_OWNERS, &labels, address.status.nodes.len() as f64);
                if let Some(hook) = &address.status.hook {
                    self.add(&ADDRESS_HOOK_FAILURES, &labels, f64::from(hook.failures));
                }
            }
        }
    }

    fn writers(&mut self, state: &State) {
        for (key, _, writer) in state.single_writers() {
            let backend = format!("{}/{}", key.namespace, key.name);
            let endpoint = writer.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default();
            self.add(
                &WRITER,
                &[&backend, &endpoint],
                f64::from(u8::from(writer.endpoint.is_some())),
            );
            self.add(&WRITER_EPOCH, &[&backend], writer.epoch as f64);
        }
    }

    fn acme_certificates(&mut self, state: &State, now: Timestamp) {
        for certificate in state.acme_certificates() {
            let (meta, status) = (&certificate.metadata, &certificate.status);
            let [name, secret] =
                [&meta.name, &certificate.spec.secret_name].map(|name| format!("{}/{name}", meta.namespace));
            let labels = [name.as_str(), secret.as_str()];
            self.add(
                &ACME_RENEWABLE,
                &labels,
                f64::from(u8::from(certificate.failure().is_none())),
            );
            let failures = status.backoff.as_ref().map_or(0, |backoff| backoff.failures);
            self.add(&ACME_FAILURES, &labels, f64::from(failures));
            if let Some((start, end)) = status.not_before.zip(status.not_after) {
                let (left, lifetime) = (
                    end.unix_seconds - now.unix_seconds,
                    end.unix_seconds - start.unix_seconds,
                );
                self.add(
                    &ACME_LIFETIME_LEFT,
                    &labels,
                    (left as f64 / lifetime.max(1) as f64).clamp(0.0, 1.0),
                );
            }
        }
    }

    fn problems(&mut self, problems: &[Entry]) {
        // Several problems can have the same labels.
        let series = BTreeSet::from_iter(problems.iter().map(|problem| {
            let name = match (problem.scope, problem.namespace.as_str()) {
                ("namespace", namespace) => namespace.to_owned(),
                (_, "") => problem.name.clone(),
                (_, namespace) => format!("{namespace}/{}", problem.name),
            };
            (
                problem.scope,
                name,
                &problem.reason,
                problem.severity == Severity::Critical,
            )
        }));
        for (scope, name, reason, is_down) in series {
            self.add(
                &PROBLEM,
                &[scope, &name, reason, if is_down { "down" } else { "degraded" }],
                1.0,
            );
        }
    }

    fn routes(&mut self, state: &State, plan: &Plan, problems: &Problems) {
        for (key, item) in inventory_with(state, Some(plan), problems) {
            if let Key::Route(route) = key
                && item.availability != Availability::Inactive
            {
                let name = format!("{}/{}", route.namespace, route.name);
                let protocol = match route.protocol {
                    Protocol::Tcp => "tcp",
                    Protocol::Udp => "udp",
                };
                let labels = [name.as_str(), protocol];
                self.add(&ROUTE_ENDPOINTS, &labels, item.endpoints as f64);
                self.add(&ROUTE_ENDPOINTS_UP, &labels, item.endpoints_up as f64);
            }
        }
    }

    /// Only Secrets that a Gateway uses: whoever may read metrics need not be allowed to list Secrets.
    fn certificates(&mut self, state: &State, plan: &Plan) {
        let mut used = Vec::new();
        for listener in &plan.listeners {
            match &listener.service {
                ListenerService::Opaque(opaque) => used.extend(opaque.settings.backend_certificate.iter()),
                ListenerService::Tls(port) => {
                    for tls in &port.listeners {
                        used.extend(tls.settings.backend_certificate.iter());
                        if let TlsHandling::Terminate { certificates } = &tls.handling {
                            used.extend(certificates.iter());
                        }
                    }
                }
            }
        }
        let origins: BTreeSet<&str> = used.into_iter().map(|used| used.origin.as_str()).collect();
        for origin in origins {
            if let Some(expiry) = expiry_seconds(state, origin) {
                self.add(&CERTIFICATE_EXPIRES, &[origin], expiry as f64);
            }
        }
    }

    /// `values` are those of the metric's labels, in their order.
    fn add(&mut self, metric: &Metric, values: &[&str], sample: f64) {
        let name = metric.name;
        let text = self.0.entry(name).or_insert_with(|| {
            let kind = if metric.kind == MetricKind::Counter {
                "counter"
            } else {
                "gauge"
            };
            format!("# HELP {name} {}\n# TYPE {name} {kind}\n", metric.help)
        });
        let labels = metric.labels.iter().zip(values).map(|(label, value)| {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            format!("{label}=\"{escaped}\"")
        });
        *text += &match labels.collect::<Vec<String>>().join(",").as_str() {
            "" => format!("{name} {sample}\n"),
            labels => format!("{name}{{{labels}}} {sample}\n"),
        };
    }
}

/// `secret` is `namespace/name`.
fn expiry_seconds(state: &State, secret: &str) -> Option<i64> {
    let (namespace, name) = secret.split_once('/')?;
    let key = ObjectKey {
        kind: Kind::Secret,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    };
    let secret = state.certificate_in_force(&key)?;
    Some(certificate_info(secret).ok()?.not_after?.unix_seconds)
}
