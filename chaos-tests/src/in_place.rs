//! Nodes that are upgraded in place. The new process is no child of the test, so it is followed by its PID.

pub mod load;

use std::net::Ipv4Addr;
use std::path::Path;

use rustix::process::Signal;

use crate::api::Api;
use crate::member::{Launch, Member};
use crate::process::{self, Process};
use crate::wait;

/// A running node. Dropping it kills its current process; old ones then exit by themselves.
#[derive(Debug)]
pub struct Node {
    /// Its configuration and its commands.
    pub member: Member,
    /// Later processes inherit its output.
    first: Process,
    current: Current,
}

/// The process that `guideway upgrade` has reported. Dropping it kills that process.
#[derive(Debug, Default)]
pub struct Current(Option<u32>);

impl Current {
    /// Takes the PID from the command's output.
    pub fn follow(&mut self, output: &str) -> u32 {
        *self.0.insert(reported_pid(output))
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        self.0.into_iter().for_each(|pid| process::signal(pid, Signal::KILL));
    }
}

impl Node {
    /// Starts a cluster of one node, with more lines of configuration and with environment variables as `NAME=VALUE`.
    pub fn init(folder: &Path, address: Ipv4Addr, settings: &[&str], variables: &[&str]) -> Node {
        let member = prepare(folder, "first", address, settings);
        member.enrol(None);
        Node::start(member, variables)
    }

    /// Starts another member of this node's cluster.
    pub fn add(&self, folder: &Path, name: &str, address: Ipv4Addr) -> Node {
        let member = prepare(folder, name, address, &[]);
        member.enrol(Some(&self.member));
        Node::start(member, &[])
    }

    fn start(member: Member, variables: &[&str]) -> Node {
        let first = member.spawn_with(&Launch {
            prefix: variables.iter().map(|variable| (*variable).to_owned()).collect(),
            stops_with_test: true,
            ..Launch::default()
        });
        let node = Node {
            member,
            first,
            current: Current::default(),
        };
        wait::until("the node is ready", || {
            let is_ready = node.api().get("/readyz").is_ok_and(|answer| answer.status == 200);
            let listens = node.member.data_dir().join("control.sock").exists();
            (is_ready && listens).then_some(()).ok_or_else(|| node.log())
        });
        node
    }

    /// Its API.
    pub fn api(&self) -> Api {
        self.member.api()
    }

    /// The process that serves.
    pub fn pid(&self) -> u32 {
        self.current.0.unwrap_or_else(|| self.first.pid())
    }

    /// The last lines of all of its processes.
    pub fn log(&self) -> String {
        self.first.tail()
    }

    /// Runs `guideway upgrade` with these arguments; its output, or all that it said when it failed.
    pub fn try_upgrade(&mut self, arguments: &[&str]) -> Result<String, String> {
        let output = self.member.guideway(&[&["upgrade"][..], arguments].concat())?;
        self.current.follow(&output);
        Ok(output)
    }

    /// Upgrades to the same binary and waits until the old process has exited; returns the command's output.
    pub fn upgrade(&mut self) -> String {
        let old = self.pid();
        let output = self.try_upgrade(&[]);
        let output = output.unwrap_or_else(|failure| panic!("{failure}\n{}", self.log()));
        assert_ne!(self.pid(), old);
        self.wait_for_exit(old);
        output
    }

    /// Waits until one of its processes has exited.
    pub fn wait_for_exit(&self, pid: u32) {
        wait::until(&format!("process {pid} exits"), || {
            (!process::is_running(pid)).then_some(()).ok_or_else(|| self.log())
        });
    }
}

/// The PID of the new process in the output of `guideway upgrade`.
pub(crate) fn reported_pid(output: &str) -> u32 {
    let pid = output.split_once(", pid ").and_then(|(_, rest)| rest.split_once('.'));
    let pid = pid.and_then(|(pid, _)| pid.parse().ok());
    pid.unwrap_or_else(|| panic!("no PID in {output:?}"))
}

fn prepare(folder: &Path, name: &str, address: Ipv4Addr, settings: &[&str]) -> Member {
    let mut member = Member::prepare(folder, name, address);
    let quiet = ["access_log.to = \"off\"", "data.udp_idle_timeout = \"1h\""];
    let is_unset = |line: &&&str| {
        !settings
            .iter()
            .any(|own| own.split(' ').next() == line.split(' ').next())
    };
    quiet
        .iter()
        .filter(is_unset)
        .chain(settings)
        .for_each(|line| member.set(line));
    member
}
