//! Promise: the package works on Debian's kernels. A PostgreSQL transaction survives the power cut of a node that runs under systemd, on a
//! bond with a VLAN.
//!
//! Needs root, and QEMU, and PostgreSQL, and the packaging programs, and the tools: ip.

mod arm64;
mod matrix;

use std::time::Duration;

use crate::forwarding::survival::database::Database;
use guideway_chaos_tests::binary;
use guideway_chaos_tests::boxes::Boxes;
use guideway_chaos_tests::guest::{Guest, Machine};
use guideway_chaos_tests::lab::guest_node::{GUEST, Wiring};
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{FAMILIES, Site, Topology};
use guideway_chaos_tests::lab::{Layout, Setup};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Flow;
use guideway_chaos_tests::workload::servers::BULK;
use serde_json::{Value, json};

const CHECK_HOST: &str = "guideway check-host --json 2>/dev/null || true";
/// A filter ahead of the node's that ends the processing of every packet.
pub(crate) const FOREIGN_FILTER: &str = "tc filter add dev DEVICE ingress pref 1 matchall action ok";
const RECORDS: &str = "guideway_forwarding_records_total";
const STALL_TIMEOUT: Duration = Duration::from_secs(80);

/// A quarter of the verifier's limit, since kernels that are not tested may explore more paths.
const INSTRUCTION_BUDGET: u32 = 250_000;

/// A site whose addresses are on the guest, with a TCP and a UDP route of each mode.
struct GuestSite {
    proxied: Vec<Route>,
    forwarded: Vec<Route>,
    site: Site,
}

impl GuestSite {
    fn start(machine: Machine, driver: &'static str, wiring: Wiring, layout: Layout) -> GuestSite {
        let mut site = Site::start_with(Topology::Layer2, &Setup::Plain, &layout.for_guest());
        let route = |protocol, mode| {
            let mut route = Route::new(&site, protocol, mode);
            if protocol == "UDP" {
                // The flows of a `Load` are idle during an upgrade, which under emulation outlasts the default.
                route.policy = json!({"udp": {"idleTimeout": "10m"}});
            }
            route.serve(&site);
            route
        };
        let routes = |mode| ["TCP", "UDP"].map(|protocol| route(protocol, mode));
        let (proxied, forwarded) = (
            routes(Mode::Proxy).into(),
            Mode::FORWARDED.into_iter().flat_map(routes).collect(),
        );
        site.lab.join_guest(machine, driver, wiring);
        site.wait_for_members();
        site.gather_on(GUEST);
        GuestSite {
            proxied,
            forwarded,
            site,
        }
    }

    /// Opens sessions of every mode, protocol and family, and checks that the guest carries them.
    fn assert_serves(&self) {
        for (route, family) in self
            .proxied
            .iter()
            .chain(&self.forwarded)
            .flat_map(|route| FAMILIES.map(|family| (route, family)))
        {
            let carrier = |client| route.session(&self.site, client)["spec"]["node"].take();
            if route.protocol == "UDP" {
                let mut flow = route.flow(family);
                // Fragmented, unless frames are jumbo.
                flow.assert_kept(4000);
                assert_eq!(carrier(flow.client), "box-3", "{}", route.name);
            } else {
                let mut connection = route.connect(family);
                connection.assert_echoes(BULK.bytes);
                assert_eq!(carrier(connection.client), "box-3", "{}", route.name);
            }
        }
    }

    /// A sample of the transparency matrix, with replies that the guest must split.
    fn assert_transparent(&self) {
        let ([far, narrow, ..], site) = (self.site.routed_clients(), &self.site);
        let nat = self.forwarded.iter().filter(|route| route.mode == Mode::Nat);
        for (route, family) in self
            .proxied
            .iter()
            .chain(nat)
            .flat_map(|route| FAMILIES.map(|family| (route, family)))
        {
            for client in [far, narrow] {
                if route.protocol == "UDP" {
                    let open = || {
                        Flow::open(route.target(family), client.addresses[family]).map_err(|error| error.to_string())
                    };
                    let mut flow = site.lab.inside(client.number, || wait::until("a reply", open));
                    [1380, 4000].into_iter().for_each(|bytes| flow.assert_kept(bytes));
                } else {
                    client
                        .connect(site, route, family)
                        .expect("a connection")
                        .assert_echoes(BULK.bytes);
                }
            }
        }
        site.wait_sample(&[GUEST], "guideway_forwarding_packets_split_total", &[], 4.0);
    }

    /// Opens long-lived sessions on the forwarded routes.
    fn forwarded_load(&self) -> Load {
        let mut load = Load::new(STALL_TIMEOUT);
        load.add(&self.forwarded, 4);
        load.assert_progress("at the start");
        load
    }

    /// Moves the addresses away and back, so that the guest both receives and passes on second chances, and receives records.
    fn assert_survives_moves(&self) {
        let connect = || FAMILIES.map(|family| self.proxied[0].connect(family));
        let mut on_guest = connect();
        self.site.gather_on(1);
        on_guest
            .iter_mut()
            .for_each(|connection| connection.assert_echoes(BULK.bytes));
        let (mut on_peer, mut load) = (connect(), self.forwarded_load());
        self.site.wait_sample(&[GUEST], RECORDS, &[("result", "accepted")], 1.0);
        self.site.gather_on(GUEST);
        on_peer
            .iter_mut()
            .for_each(|connection| connection.assert_echoes(BULK.bytes));
        load.assert_progress("after the move");
        load.finish();
    }

    fn assert_survives_power_cut(&mut self) {
        let accepted = self.site.sample(&[1], RECORDS, &[("result", "accepted")]);
        let mut load = self.forwarded_load();
        self.site
            .wait_sample(&[1], RECORDS, &[("result", "accepted")], accepted + 1.0);
        self.site.wait_for_takeover(&[GUEST]);
        self.site.lab.cut_power(GUEST);
        self.site.wait_for_takeover(&[1, 2]);
        load.assert_progress("after the power cut");
        load.finish();
    }
}

/// The verdict and the finding of one check in the output of [`CHECK_HOST`].
pub(crate) fn host_check(report: &str, name: &str) -> [String; 2] {
    let report: Value = serde_json::from_str(report).unwrap_or_else(|error| panic!("{error}: {report}"));
    let mut items = report["items"].as_array().into_iter().flatten();
    let item = items.find(|item| item["name"] == name).expect("the check exists");
    ["verdict", "found"].map(|field| item[field].as_str().unwrap_or_default().to_owned())
}

/// Also leaves the verifier's figures beside the binary, where `make test-lab` prints them.
fn assert_program_loads(kernel: &str, report: &str) {
    let [verdict, found] = host_check(report, "kernel forwarding");
    assert!(verdict == "ok" && found.contains("as root"), "{found}");
    let counts: Vec<u32> = found.split(['(', ' ']).filter_map(|word| word.parse().ok()).collect();
    assert!(
        counts.len() == 2 && counts.iter().all(|count| *count < INSTRUCTION_BUDGET),
        "{found}"
    );
    let path = binary::endpoint().with_file_name(format!("verifier-{kernel}.txt"));
    std::fs::write(path, format!("Linux {kernel}: {found}\n")).expect("the target directory is writable");
}

fn boot_and_load(kernel: &'static str) {
    let boxes = Boxes::make(0);
    let guest = Guest::boot(&boxes, &Machine::new(kernel));
    assert_program_loads(kernel, &guest.must(CHECK_HOST));
}

#[test]
fn program_loads_on_linux_6_1() {
    boot_and_load("6.1");
}

#[test]
fn program_loads_on_linux_6_12() {
    boot_and_load("6.12");
}

#[test]
fn transaction_survives_power_cut_on_linux_6_1() {
    let mut lab = GuestSite::start(
        Machine::new("6.1"),
        "virtio_net",
        Wiring::Bond("802.3ad"),
        Site::layout(),
    );
    let databases = Mode::FORWARDED.map(|mode| Database::start(&lab.site, mode));
    databases
        .iter()
        .for_each(|database| database.wait_until_programmed(&lab.site));
    lab.site.gather_on(GUEST);
    lab.assert_serves();
    lab.assert_transparent();
    let workloads = databases.map(Database::begin_work);
    lab.assert_survives_power_cut();
    for workload in workloads {
        workload.finish();
    }
}
