//! The architecture is checked, not described: who may depend on whom, and what the pure crates never touch.
//!
//! ARCHITECTURE.md lists these invariants of absence and names this file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use guideway_chaos_tests::repository::{self, Graph};

/// Our crates that each of our crates may need directly.
const MAY_SEE: [(&str, &[&str]); 41] = [
    ("metrics", &[]),
    ("maglev", &[]),
    ("resources", &["maglev"]),
    ("plan", &["maglev", "resources"]),
    ("status", &["maglev", "plan", "resources"]),
    ("compiler", &["maglev", "plan", "resources", "status"]),
    ("state", &["compiler", "maglev", "plan", "resources", "status"]),
    ("identity", &[]),
    ("x509", &[]),
    (
        "consensus",
        &["expose", "identity", "metrics", "plan", "resources", "state"],
    ),
    ("log-file", &[]),
    ("accounting", &["log-file", "metrics", "plan"]),
    ("dataplane", &["accounting", "maglev", "metrics", "plan", "x509"]),
    ("health", &["metrics", "plan", "x509"]),
    ("netlink", &[]),
    ("vip", &["metrics", "netlink", "plan"]),
    ("forwarding", &["accounting", "metrics", "netlink", "plan"]),
    ("kubernetes", &["metrics", "plan", "resources", "state", "status"]),
    ("expose", &["resources"]),
    ("https", &["resources", "x509"]),
    ("acme", &["https", "plan", "resources", "state"]),
    ("import", &["expose", "resources"]),
    ("duties", &["plan", "resources", "state"]),
    ("oidc", &["https", "resources"]),
    ("wire", &["plan", "resources", "state"]),
    (
        "api",
        &[
            "expose",
            "identity",
            "log-file",
            "metrics",
            "oidc",
            "plan",
            "resources",
            "state",
            "status",
            "wire",
        ],
    ),
    ("system", &["plan", "resources"]),
    ("config", &["consensus", "dataplane", "https", "resources", "system"]),
    ("client", &["identity", "oidc", "plan", "resources", "system", "wire"]),
    (
        "admin",
        &[
            "client",
            "config",
            "consensus",
            "dataplane",
            "identity",
            "plan",
            "resources",
            "state",
            "system",
            "wire",
        ],
    ),
    (
        "host-check",
        &[
            "admin",
            "client",
            "config",
            "dataplane",
            "forwarding",
            "netlink",
            "resources",
            "vip",
        ],
    ),
    (
        "demo",
        &["admin", "client", "config", "consensus", "identity", "system", "wire"],
    ),
    (
        "cli",
        &[
            "admin",
            "client",
            "config",
            "consensus",
            "dataplane",
            "demo",
            "expose",
            "host-check",
            "identity",
            "import",
            "kubernetes",
            "oidc",
            "plan",
            "resources",
            "state",
            "status",
            "system",
            "vip",
            "wire",
        ],
    ),
    (
        "node",
        &[
            "acme",
            "admin",
            "api",
            "cli",
            "client",
            "config",
            "consensus",
            "dataplane",
            "duties",
            "forwarding",
            "health",
            "host-check",
            "https",
            "identity",
            "kubernetes",
            "maglev",
            "metrics",
            "netlink",
            "oidc",
            "plan",
            "resources",
            "state",
            "status",
            "system",
            "vip",
            "x509",
        ],
    ),
    ("netns", &[]),
    ("chaos-tests", &["netns"]),
    ("programs", &["chaos-tests"]),
    ("mutant", &["node", "plan", "resources", "state"]),
    (
        "fuzz",
        &[
            "api",
            "consensus",
            "dataplane",
            "health",
            "import",
            "plan",
            "resources",
            "state",
            "vip",
        ],
    ),
    (
        "simulation",
        &[
            "dataplane",
            "duties",
            "health",
            "maglev",
            "plan",
            "resources",
            "state",
            "vip",
        ],
    ),
    ("bench", &[]),
];

/// The top-level directories, lowest first. A crate imports only from its own directory and from lower layers.
const DIRECTORIES: [&[&str]; 5] = [
    &["model"],
    &["foundation"],
    &["api", "consensus", "dataplane", "integrations"],
    &["node"],
    &["bench", "chaos-tests"],
];

/// The top-level modules of the large crates, lowest first. A module imports only those before it, so there is no cycle.
const LAYERS: [(&str, &str); 9] = [
    (
        "model/resources",
        "level dialect srv network pem quantity validation format kind settings meta probe quota resource duration object \
         certificate sealing name parts inheritance schema fields generated decode mirror",
    ),
    (
        "model/plan",
        "values change_log explanation fair rounding digest node floating flow pin lease plan ban diagnosis health session traffic member trace port_probe",
    ),
    (
        "model/status",
        "remedy condition edges host index view class drain floating_address grants listener targeting precedence policy wording addresses \
         owner attach backend backend_ref binds default_mode backend_traffic exposure loopback endpoints requests certificates \
         inputs up_to_date backend_tls client_certificate client_traffic claims gateway_tls listener_view healthy \
         survival gateway route listener_set kube_proxy load_balancer service overlay explain",
    ),
    (
        "model/compiler",
        "record workers tables view draft flow_quota group rounding share steering affected cache desired pool compile",
    ),
    (
        "model/state",
        "admin_request built_in_roles cluster_keys history naming outcome user_event command state wire fixture \
         serving problems impact inventory plan rbac review level_changes",
    ),
    (
        "api",
        "ports catalog ownership http request audit context auth rest resources openapi ui server",
    ),
    (
        "consensus",
        "runtime identity config store transport raft membership backup server",
    ),
    (
        "dataplane",
        "pages core config io tls telemetry state admission listener udp tcp worker control",
    ),
    (
        "node",
        "fixture parts system data_path telemetry rpc controllers lifecycle cli",
    ),
];

/// What a crate never reaches, through however many dependencies.
const NEVER_REACHES: [(&str, &[&str]); 8] = [
    (
        "maglev",
        &[
            "tokio",
            "rand",
            "getrandom",
            "mio",
            "socket2",
            "rustix",
            "libc",
            "axum",
            "hyper",
            "openraft",
            "sled",
            "tracing",
        ],
    ),
    (
        "state",
        &[
            "tokio", "rand", "mio", "socket2", "rustix", "axum", "hyper", "openraft", "sled", "tracing", "metrics",
        ],
    ),
    (
        "identity",
        &[
            "tokio", "mio", "socket2", "rustix", "axum", "hyper", "openraft", "sled", "tracing", "metrics",
        ],
    ),
    ("dataplane", &["tokio", "hyper", "axum", "h2", "openraft", "sled"]),
    ("health", &["hyper", "axum", "h2", "openraft", "sled"]),
    ("vip", &["tokio", "hyper", "openraft", "sled", "tracing"]),
    ("forwarding", &["tokio", "hyper", "openraft", "sled"]),
    ("api", &["openraft", "sled"]),
];

/// Packages that only one of our crates may name in its manifest.
const ONE_OWNER: [(&str, &str); 2] = [("openraft", "consensus"), ("sled", "consensus")];

/// Text that never appears in the code of a crate, and why.
const NEVER_SAYS: [(&str, &[&str], &str); 8] = [
    (
        "dataplane/forwarding/src/lifecycle",
        &["crate::engine", "crate::kernel", "Instant", "SystemTime", "thread::"],
        "a flow's life is given times and events, and returns commands",
    ),
    (
        "dataplane/vip/src/core",
        &["Instant", "SystemTime", "Socket", "thread::"],
        "the core of vip is given times and packets",
    ),
    (
        "model/maglev/src",
        &["SystemTime", "Instant::now", "std::net::Tcp", "std::fs", "thread::"],
        "maglev is pure",
    ),
    (
        "foundation/identity/src",
        &[
            "SystemTime",
            "Instant::now",
            "UnixTime::now",
            "now_utc",
            "std::net::Tcp",
            "std::fs",
            "thread::",
            "async fn",
        ],
        "identity never reads a clock and does no I/O: times are given to it",
    ),
    (
        "dataplane/health/src/core",
        &["Instant::now", "tokio", "std::net::Tcp", "async fn", "thread::"],
        "the core of health is given times and results",
    ),
    (
        "model/duties/src",
        &[
            "SystemTime",
            "std::net::Tcp",
            "std::fs",
            "thread::",
            "async fn",
            "tokio",
        ],
        "duties are decided by states, needs and times that are given",
    ),
    (
        "chaos-tests/simulation/src",
        &[
            "SystemTime",
            "std::net::Tcp",
            "std::net::Udp",
            "std::fs",
            "thread::",
            "async fn",
            "tokio",
            "getrandom",
        ],
        "a simulated run depends on its actions alone",
    ),
    (
        "model",
        &[
            "SystemTime",
            "Instant::now",
            "Timestamp::now",
            "std::net::Tcp",
            "std::fs",
            // A scope of threads that work on values and end with the call is no more than a quicker loop.
            concat!("thread::", "sleep"),
            "thread::spawn",
            "async fn",
            "new_v4",
        ],
        "model never reads a clock, does I/O or draws at random",
    ),
];

#[test]
fn crates_see_only_what_they_may() {
    let graph = Graph::load();
    let allowed: BTreeMap<&str, BTreeSet<&str>> = MAY_SEE
        .iter()
        .map(|(name, may)| (*name, may.iter().copied().collect()))
        .collect();
    for package in graph.members() {
        let name = package.name.strip_prefix("guideway-").unwrap_or(&package.name);
        let may = allowed
            .get(name)
            .unwrap_or_else(|| panic!("{name} is new: say in MAY_SEE which crates it may see"));
        let own = graph.own_needs(package);
        let forbidden: Vec<&String> = own.iter().filter(|needed| !may.contains(needed.as_str())).collect();
        assert!(
            forbidden.is_empty(),
            "{name} depends on {forbidden:?}; it may see only {may:?}"
        );
    }
}

#[test]
fn no_import_runs_upward_between_directories() {
    let graph = Graph::load();
    let directory = |name: &str| {
        let root = &graph.member(name).roots[0];
        let inside = root.strip_prefix(repository::root()).unwrap_or(root);
        inside
            .iter()
            .next()
            .expect("a directory")
            .to_string_lossy()
            .into_owned()
    };
    let layer = |directory: &str| DIRECTORIES.iter().position(|layer| layer.contains(&directory));
    for package in graph.members() {
        let name = package.name.strip_prefix("guideway-").unwrap_or(&package.name);
        for needed in graph.own_needs(package) {
            let (own, other) = (directory(name), directory(&needed));
            assert!(layer(&own).is_some(), "add {own} to DIRECTORIES");
            assert!(
                own == other || layer(&other) < layer(&own),
                "{own}/{name} imports {other}/{needed}"
            );
        }
    }
}

#[test]
fn modules_import_only_lower_layers() {
    for (name, layers) in LAYERS {
        let layer = |module: &str| layers.split(' ').position(|layer| layer == module);
        let source = format!("{name}/src");
        for path in rust_files_below(&source) {
            let inside = path.strip_prefix(&source).expect("below").with_extension("");
            let parts: Vec<_> = inside.iter().map(|part| part.to_string_lossy()).collect();
            if parts[0] == "lib" || parts[0] == "main" || parts.iter().any(|part| part == "tests") {
                continue;
            }
            let own = layer(&parts[0]).unwrap_or_else(|| panic!("{}: add its module to LAYERS", path.display()));
            let text = repository::read(&path);
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let lines: Vec<&str> = code.lines().filter_map(|line| line.split("//").next()).collect();
            let code = lines.join("\n").replace(&"super::".repeat(parts.len()), "crate::");
            for module in code.split("crate::").skip(1).flat_map(first_segments) {
                // A type at the crate's root belongs to the module of its name.
                let is_lower = layer(&module.to_lowercase()).is_some_and(|other| other <= own);
                assert!(is_lower, "{}: crate::{module} is not a lower layer", path.display());
            }
        }
    }
}

#[test]
fn pure_crates_reach_no_world() {
    let graph = Graph::load();
    for (name, never) in NEVER_REACHES {
        let reach = graph.reach(graph.member(name));
        let found: Vec<&&str> = never.iter().filter(|package| reach.contains(**package)).collect();
        assert!(
            found.is_empty(),
            "{name} reaches {found:?}; cargo tree -p guideway-{name} -i NAME shows how"
        );
    }
}

#[test]
fn some_packages_have_one_owner() {
    let graph = Graph::load();
    for (package, owner) in ONE_OWNER {
        for member in graph.members() {
            let named = member.manifest.contains(package);
            assert!(
                !named || member.name == format!("guideway-{owner}"),
                "{} names {package}; only guideway-{owner} may",
                member.name
            );
        }
    }
}

#[test]
fn pure_crates_never_name_clock_disk_or_threads() {
    for (folder, words, why) in NEVER_SAYS {
        let mut sources = rust_files_below(folder);
        // A crate with rules of its own follows only those.
        let has_own_rules = |path: &PathBuf| {
            let mut others = NEVER_SAYS.iter().filter(|(other, ..)| other.len() > folder.len());
            others.any(|(other, ..)| path.starts_with(other))
        };
        sources.retain(|path| path.iter().any(|part| part == "src") && !has_own_rules(path));
        assert!(!sources.is_empty(), "{folder} has no sources");
        for path in sources {
            for (number, line) in repository::read(&path).lines().enumerate() {
                let code = line.split("//").next().unwrap_or_default();
                let found = words.iter().find(|word| code.contains(**word));
                assert!(
                    found.is_none(),
                    "{}:{}: {line:?} says {found:?}; {why}",
                    path.display(),
                    number + 1
                );
            }
        }
    }
}

/// The store is behind one module.
#[test]
fn one_module_names_sled() {
    let mut modules = BTreeSet::new();
    for path in rust_files_below("consensus/src") {
        let text = repository::read(&path);
        if text
            .lines()
            .any(|line| line.split("//").next().unwrap_or_default().contains("sled::"))
        {
            let inside = path.strip_prefix("consensus/src").expect("below").to_owned();
            let module = inside
                .iter()
                .next()
                .expect("has a name")
                .to_string_lossy()
                .replace(".rs", "");
            modules.insert(module);
        }
    }
    assert!(
        modules.len() <= 1,
        "these modules of consensus name sled: {modules:?}; only one may"
    );
}

#[test]
fn only_the_data_plane_and_the_forwarder_may_be_unsafe() {
    for member in Graph::load().members() {
        if matches!(member.name.as_str(), "guideway-dataplane" | "guideway-forwarding") {
            continue;
        }
        assert!(!member.roots.is_empty(), "{} has no root", member.name);
        for root in &member.roots {
            assert!(
                repository::read(root).contains("#![forbid(unsafe_code)]"),
                "{} lacks #![forbid(unsafe_code)]",
                root.display()
            );
        }
    }
}

/// The first segment of the path that `code` starts with, or of each path in a `{...}` group of a `use` declaration.
fn first_segments(code: &str) -> Vec<&str> {
    let paths: Vec<&str> = match code.strip_prefix('{').and_then(|group| group.split_once("};")) {
        Some((group, _)) => group.trim_end().split_terminator(',').map(str::trim).collect(),
        None => vec![code],
    };
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    paths
        .into_iter()
        .filter_map(|path| path.split(is_separator).next())
        .collect()
}

fn rust_files_below(folder: &str) -> Vec<PathBuf> {
    let mut files = repository::files_with_extension("rs");
    files.retain(|path| path.starts_with(folder));
    files
}
