//! Network namespaces and veth pairs, from which all tests, the benchmarks and `make demo-lab` build their topologies.
//! Needs root and `ip`.
#![forbid(unsafe_code)]

use std::fs::File;
use std::ops::Deref;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, getpid, getppid, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// A network namespace without a route to the outside. Dropping it kills the processes in it, except this one and its parent.
#[derive(Debug)]
pub struct Namespace {
    name: String,
}

impl Namespace {
    /// Makes one with its loopback up.
    #[expect(clippy::new_without_default, reason = "it changes the machine")]
    pub fn new() -> Namespace {
        static MADE: AtomicU32 = AtomicU32::new(0);
        assert!(
            rustix::process::geteuid().is_root(),
            "this test makes network namespaces: run it as root"
        );
        let name = format!("gw{:x}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        // A killed test with the same PID may have left it.
        if File::open(format!("/run/netns/{name}")).is_ok() {
            must(&["netns", "del", &name]);
        }
        must(&["netns", "add", &name]);
        let namespace = Namespace { name };
        namespace.ip("link set lo up");
        namespace
    }

    /// Its name for `ip netns`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs `ip` with these arguments, and returns its output. Panics if it fails.
    pub fn ip(&self, arguments: &str) -> String {
        must(&[&["-n", &self.name], &*Vec::from_iter(arguments.split(' '))].concat())
    }

    /// Runs a shell script, and returns its output. Panics if a command fails.
    pub fn run(&self, script: &str) -> String {
        must(&["netns", "exec", &self.name, "sh", "-ec", script])
    }

    /// The command that runs the program after it in this namespace.
    pub fn prefix(&self) -> Vec<String> {
        ["ip", "netns", "exec", &self.name].map(str::to_owned).to_vec()
    }

    /// Adds a veth pair between an interface here and one in `peer`, both up.
    pub fn link(&self, interface: &str, peer: &Namespace, peer_interface: &str) {
        self.ip(&format!(
            "link add {interface} up type veth peer name {peer_interface} netns {}",
            peer.name
        ));
        peer.ip(&format!("link set {peer_interface} up"));
    }

    /// Moves the calling thread here, for good. The sockets, threads and processes that it then creates are here too.
    pub fn enter(&self) {
        let file = File::open(format!("/run/netns/{}", self.name)).expect("ip keeps its namespaces here");
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
            .unwrap_or_else(|error| panic!("cannot enter {}: {error}", self.name));
    }

    /// Runs `action` on a thread that has entered the namespace.
    pub fn within<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                self.enter();
                action()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// A bridge named `switch`, in a namespace of its own.
#[derive(Debug)]
pub struct Switch(Namespace);

impl Switch {
    /// Makes one without ports.
    #[expect(clippy::new_without_default, reason = "it changes the machine")]
    pub fn new() -> Switch {
        let namespace = Namespace::new();
        namespace.ip("link add switch up type bridge");
        Switch(namespace)
    }

    /// Gives a host an interface, with a cable to a new port of a bridge here.
    pub fn connect(&self, host: &Namespace, interface: &str, (bridge, port): (&str, &str)) {
        host.link(interface, self, port);
        self.ip(&format!("link set {port} master {bridge}"));
    }
}

impl Deref for Switch {
    type Target = Namespace;

    fn deref(&self) -> &Namespace {
        &self.0
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let left = ip(&["netns", "pids", &self.name]).unwrap_or_default();
        let pids = left.lines().filter_map(|line| Pid::from_raw(line.trim().parse().ok()?));
        for pid in pids.filter(|pid| *pid != getpid() && Some(*pid) != getppid()) {
            // It may have exited meanwhile.
            kill_process(pid, Signal::KILL).ok();
        }
        // A panic here would hide that of the test.
        ip(&["netns", "del", &self.name]).ok();
    }
}

fn must(arguments: &[&str]) -> String {
    ip(arguments).unwrap_or_else(|failure| panic!("ip {}: {failure}", arguments.join(" ")))
}

fn ip(arguments: &[&str]) -> Result<String, String> {
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/sbin";
    let mut command = Command::new("ip");
    let output = command.args(arguments).env("PATH", path).stdin(Stdio::null()).output();
    let output = output.map_err(|error| error.to_string())?;
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match output.status.success() {
        true => Ok(out),
        false => Err(format!("{}: {out}{err}", output.status)),
    }
}
