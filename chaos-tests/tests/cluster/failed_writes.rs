//! Promise: a start or an in-place upgrade loses no data, whichever of its writes meets a full disk, a read-only disk or a kill.
//! Unless it is killed, the node serves what it has.
//!
//! Needs root.

use guideway_chaos_tests::hardware::{Hardware, WriteFault};
use guideway_chaos_tests::member::{Launch, Member};
use guideway_chaos_tests::process::{self, Process};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Addresses, Endpoint, manifest, wait};
use rustix::process::Signal;
use tempfile::TempDir;

/// One node with a route. Its disk is unmounted before its directory is removed.
struct Site {
    member: Member,
    hardware: Hardware,
    addresses: Addresses,
    port: u16,
    _endpoint: Endpoint,
    _folder: TempDir,
}

impl Site {
    fn new() -> Site {
        let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
        let mut member = Member::prepare(folder.path(), "only", addresses.base());
        let hardware = Hardware::make(&folder.path().join("hardware"), member.data_dir());
        member.enrol(None);
        member.start();
        let endpoint = Endpoint::start("steady", addresses.endpoint(0));
        let port = addresses.free_port();
        member.api().apply_all(&[
            manifest::gateway("site", &[("main", port)]),
            manifest::backend("site", &[endpoint.address()]),
            manifest::tcp_route_to_backend("site", "site", "main", "site"),
            manifest::config_map("last", "acknowledged"),
        ]);
        member.kill();
        Site {
            member,
            hardware,
            addresses,
            port,
            _endpoint: endpoint,
            _folder: folder,
        }
    }

    fn spawn(&mut self) -> Process {
        let launch = Launch {
            stops_with_test: true,
            ..Launch::default()
        };
        self.member.spawn_with(&launch.on(Some(&mut self.hardware)))
    }

    fn serves(&self) -> Result<(), String> {
        match traffic::ask((self.addresses.base(), self.port).into(), self.addresses.client(0)) {
            Ok(Answer::Label(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    fn wait_serving(&self, process: &mut Process, what: &str) {
        wait::until(what, || {
            assert!(process.exited().is_none(), "{what}:\n{}", process.tail());
            self.serves().map_err(|error| format!("{error}\n{}", process.tail()))
        });
    }

    /// Starts the node on a sound disk, and checks its data and that it takes writes.
    fn start_intact(&mut self, what: &str) -> Process {
        self.hardware.repair();
        let mut process = self.spawn();
        self.wait_serving(&mut process, &format!("a start after {what}"));
        let api = self.member.api();
        api.apply(&manifest::config_map("attempt", what));
        let last = manifest::config_map("last", "acknowledged");
        assert_eq!(api.read(&last)["data"], last["data"], "{what}");
        wait::until("the control socket", || {
            let socket = std::os::unix::net::UnixStream::connect(self.member.data_dir().join("control.sock"));
            socket.map_err(|error| error.to_string())
        });
        process
    }

    /// Also kills the processes that an upgrade has started, which have this node's configuration in their arguments.
    fn kill(&self, mut first: Process) {
        first.signal(Signal::KILL);
        let config = self.member.config().display().to_string();
        wait::until("all processes of the node have ended", || {
            let all = std::fs::read_dir("/proc").expect("mounted").flatten();
            let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
            let arguments = |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let own: Vec<u32> = pids.filter(|pid| arguments(pid).contains(&config)).collect();
            own.iter().for_each(|pid| process::signal(*pid, Signal::KILL));
            own.is_empty().then_some(()).ok_or(format!("{own:?}"))
        });
        first.wait();
        let output = first.output().join("\n");
        assert!(!output.contains("aside") && !output.contains("corrupt"), "{output}");
    }
}

/// Moves the fault to each change in turn, until `attempt` ends before it.
fn at_every_change(fault: WriteFault, attempt: impl Fn(&mut Site, Process, u64, &str) -> Process) {
    let mut site = Site::new();
    let mut process = site.start_intact("the first start");
    for number in 1.. {
        let what = format!("{fault:?} at change {number}");
        let faulty = attempt(&mut site, process, number, &what);
        let is_reached = site.hardware.has_failed();
        site.kill(faulty);
        process = site.start_intact(&what);
        if !is_reached {
            assert!(number > 3, "the writes were not intercepted");
            return site.kill(process);
        }
    }
}

fn starts(fault: WriteFault) {
    at_every_change(fault, |site, running, number, what| {
        site.kill(running);
        site.hardware.fail_change(number, fault);
        let mut process = site.spawn();
        if fault == WriteFault::Kill {
            wait::until(what, || process.exited().map_or_else(|| site.serves(), |_| Ok(())));
        } else {
            site.wait_serving(&mut process, what);
        }
        process
    });
}

fn upgrades(fault: WriteFault) {
    at_every_change(fault, |site, running, number, what| {
        site.hardware.fail_change(number, fault);
        let result = site.member.guideway(&["upgrade"]);
        assert!(result.is_ok() || site.hardware.has_failed(), "{what}: {result:?}");
        if fault != WriteFault::Kill {
            let context = |error| format!("{error}\n{result:?}\n{}", running.tail());
            wait::until(what, || site.serves().map_err(context));
        }
        running
    });
}

#[test]
fn a_start_survives_a_full_disk() {
    starts(WriteFault::NoSpace);
}

#[test]
fn a_start_survives_a_read_only_disk() {
    starts(WriteFault::ReadOnly);
}

#[test]
fn a_start_survives_a_kill() {
    starts(WriteFault::Kill);
}

#[test]
fn an_upgrade_survives_a_full_disk() {
    upgrades(WriteFault::NoSpace);
}

#[test]
fn an_upgrade_survives_a_read_only_disk() {
    upgrades(WriteFault::ReadOnly);
}

#[test]
fn an_upgrade_survives_a_kill() {
    upgrades(WriteFault::Kill);
}

#[test]
fn a_really_full_or_read_only_disk_is_served_and_backed_up() {
    let mut site = Site::new();
    let check = |site: &mut Site, what: &str| {
        let mut process = site.spawn();
        site.wait_serving(&mut process, what);
        site.kill(process);
        let backup = site.member.config().with_file_name(what).display().to_string();
        let taken = site.member.guideway(&["backup", "--stopped", "--to", &backup]);
        taken.unwrap_or_else(|failure| panic!("{what}: {failure}"));
    };
    site.hardware.remount("ro");
    check(&mut site, "read-only");
    site.hardware.remount("rw");

    let mut process = site.start_intact("a read-only disk");
    site.hardware.fill_disk();
    let result = site.member.guideway(&["upgrade"]);
    wait::until("traffic after a reload", || {
        (site.serves()).map_err(|error| format!("{error}\n{result:?}\n{}", process.tail()))
    });
    site.kill(process);
    check(&mut site, "full");
    site.hardware.free_disk();
    process = site.start_intact("a full disk");
    site.kill(process);
}
