//! Promise: after a year of changes a node's memory, store and metric series are within a quarter of those of a node that has just
//! joined, and its memory is below 120 MiB.
//!
//! `make soak` runs this. `GUIDEWAY_DAYS` shortens the year.

mod large_requests;

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Api, Cluster, Endpoint, manifest, wait};
use serde_json::json;

const ROUTES: usize = 200;
/// Each day has so many: 5 110 pods and 20 075 small writes in a year.
const PODS: u32 = 14;
const SMALL_WRITES: u32 = 55;
/// The blocklist has 40 000 CIDRs in four Bans, and in the last two months one of them is replaced every hour.
const BANS: u32 = 4;
const BLOCKLIST_DAYS: u32 = 60;
const CIDRS: u32 = 10_000;

/// The resident pages of a release binary (docs/reference/benchmarks.md). They stand in for those of the far larger test build.
const BINARY_MIB: f64 = 45.0;
const MAX_MEMORY_MIB: f64 = 120.0;
const MAX_RATIO: f64 = 1.25;

#[derive(Clone, Copy, Debug)]
struct Size {
    memory_mib: f64,
    store_mib: f64,
    series: f64,
}

impl Size {
    fn of(member: &Member, pid: u32) -> Size {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
        let heap = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
        let heap_kib: f64 = heap.expect("listed").parse().expect("a number");
        let page = member.metrics();
        let mebibytes = |bytes: f64| (bytes / f64::from(1 << 20) * 10.0).round() / 10.0;
        Size {
            memory_mib: BINARY_MIB + mebibytes(heap_kib * 1024.0),
            store_mib: mebibytes(disk_usage(member.data_dir()) as f64),
            series: page.lines().filter(|line| line.starts_with("guideway_")).count() as f64,
        }
    }

    fn is_near(self, fresh: Size) -> bool {
        self.memory_mib <= MAX_MEMORY_MIB.min(MAX_RATIO * fresh.memory_mib)
            && self.store_mib <= MAX_RATIO * fresh.store_mib
            && self.series <= MAX_RATIO * fresh.series
    }
}

/// Without the ballast, which would hide growth, and the audit log, which is rotated at its own limit.
fn disk_usage(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match (entry.file_name().to_string_lossy(), entry.metadata()) {
        (name, _) if name == "ballast" || name.starts_with("audit") => 0,
        (_, Ok(metadata)) if metadata.is_dir() => disk_usage(&entry.path()),
        (_, metadata) => metadata.map_or(0, |metadata| metadata.blocks() * 512),
    };
    entries.map(size).sum()
}

#[test]
fn a_year_of_changes_leaves_nothing_behind() {
    let days = std::env::var("GUIDEWAY_DAYS").map_or(365, |days| days.parse().expect("a number"));
    let began = Instant::now();
    let cluster = Cluster::start_with(&["access_log.to = \"off\""]);
    let api = cluster.api(0);
    let steady = Endpoint::start("steady", cluster.addresses().endpoint(0));
    let ports = Vec::from_iter((0..ROUTES).map(|_| cluster.free_port()));
    for (number, port) in ports.iter().enumerate() {
        let name = format!("steady-{number}");
        api.apply_together(&[
            manifest::gateway(&name, &[("main", *port)]),
            manifest::backend(&name, &[steady.address()]),
            manifest::tcp_route_to_backend(&name, &name, "main", &name),
        ]);
    }
    let visit = |node: Ipv4Addr| {
        for port in &ports {
            wait::until("the route is served", || {
                match traffic::ask((node, *port).into(), cluster.addresses().client(0)) {
                    Ok(Answer::Label(_)) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    };
    let sizes = || [0, 1, 2].map(|index| Size::of(cluster.member(index), cluster.node(index).pid));
    (0..3).for_each(|index| visit(cluster.member(index).address()));

    let port = cluster.free_port();
    for day in 0..days {
        std::thread::scope(|scope| {
            if day + BLOCKLIST_DAYS >= days {
                scope.spawn(|| refresh_blocklist(&api, day));
            }
            scope.spawn(|| write_small_objects(&api, day));
            replace_pods(&cluster, port, day);
        });
        if day % 30 == 0 {
            println!("day {day} at {:.0?}: {:?}", began.elapsed(), sizes());
        }
    }

    let mut fresh = Member::prepare(cluster.directory(), "fresh", cluster.addresses().endpoint(22));
    fresh.set("access_log.to = \"off\"");
    fresh.enrol(Some(cluster.member(0)));
    let process = fresh.spawn();
    visit(fresh.address());
    let result = wait::until_within(Duration::from_secs(300), "the nodes are as small as a new one", || {
        // A scrape every few seconds, as from Prometheus.
        (0..100).for_each(|_| wait::pause());
        let (old, new) = (sizes(), Size::of(&fresh, process.pid()));
        let report = format!("after {days} days: {old:?}; a new node: {new:?}");
        let has_ended = (0..3).all(|index| !cluster.member(index).metrics().contains("default/pods-"));
        match has_ended && old.iter().all(|size| size.is_near(new)) {
            true => Ok(report),
            false => Err(report),
        }
    });
    println!("{result}, in {:.0?}", began.elapsed());
}

fn refresh_blocklist(api: &Api, day: u32) {
    for hour in day * 24..(day + 1) * 24 {
        let first = u32::from(Ipv4Addr::new(11, 0, 0, 0)) + hour * CIDRS * 2;
        let cidrs = Vec::from_iter((0..CIDRS).map(|number| Ipv4Addr::from(first + 2 * number)));
        api.apply(&manifest::ban(
            &format!("list-{}", hour % BANS),
            &json!({"cidrs": cidrs}),
        ));
    }
}

fn write_small_objects(api: &Api, day: u32) {
    for number in 0..SMALL_WRITES {
        api.apply(&manifest::config_map(
            &format!("small-{}", number % 5),
            &format!("{day}-{number}"),
        ));
    }
}

/// The day's route gets one pod after another, each with traffic through every node, and is then deleted.
fn replace_pods(cluster: &Cluster, port: u16, day: u32) {
    let (api, name) = (cluster.api(1), format!("pods-{day}"));
    let objects = [
        manifest::gateway(&name, &[("main", port)]),
        manifest::service(&name, 80),
        manifest::tcp_route(&name, &name, "main", &[(&name, 80, 1)]),
    ];
    api.apply_all(&objects);
    for number in 0..PODS {
        let label = format!("pod-{day}-{number}");
        let pod = Endpoint::start(&label, cluster.addresses().endpoint(1));
        api.apply(&manifest::slice(&name, &name, &[pod.address()]));
        let is_pod = |answer: &Answer| matches!(answer, Answer::Label(found) if *found == label);
        cluster.wait_traffic(&[0, 1, 2], port, &label, is_pod);
    }
    api.delete(&manifest::slice(&name, &name, &[]));
    objects.iter().for_each(|object| api.delete(object));
}
