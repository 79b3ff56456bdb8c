//! A real Patroni cluster in the endpoints' boxes. It replicates and reaches etcd on the second network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::etcd::Etcd;
use crate::lab::site::ENDPOINTS;
use crate::lab::{Lab, OUTSIDE};
use crate::process::{self, Process};
use crate::{postgres, program, unprivileged, wait};

/// PostgreSQL's port in each box.
pub const PORT: u16 = 5432;

/// A primary and two replicas, which trust every client; ends when dropped.
#[derive(Debug)]
pub struct Patroni {
    members: BTreeMap<u8, Process>,
    _etcd: Etcd,
    folder: TempDir,
}

impl Patroni {
    /// Starts the cluster, and waits for its replicas.
    pub fn start(lab: &Lab) -> Patroni {
        let store = |port: u16| SocketAddr::from((lab.boxes().second_host(OUTSIDE), port));
        let mut patroni = Patroni {
            members: BTreeMap::new(),
            _etcd: Etcd::start(store(2379), store(2380), None),
            folder: tempfile::tempdir().expect("a temporary directory can be made"),
        };
        for number in ENDPOINTS {
            let configuration = patroni.configuration(lab, number, store(2379));
            std::fs::write(patroni.file(number), configuration.to_string()).expect("a new file");
        }
        unprivileged::own(patroni.folder.path());
        ENDPOINTS.into_iter().for_each(|number| patroni.run(lab, number));
        patroni.wait_for_replicas(lab);
        patroni
    }

    fn configuration(&self, lab: &Lab, number: u8, etcd: SocketAddr) -> Value {
        let host = lab.boxes().second_host(number);
        let parameters = json!({"fsync": "off", "max_connections": 300, "shared_buffers": "16MB"});
        json!({
            "scope": "db",
            "name": format!("pg{number}"),
            "restapi": {"listen": "0.0.0.0:8008", "connect_address": format!("{host}:8008")},
            "etcd3": {"host": etcd},
            "bootstrap": {
                "dcs": {"ttl": 10, "loop_wait": 1, "retry_timeout": 4, "postgresql": {"parameters": parameters}},
                "initdb": ["no-sync", {"locale": "C"}],
            },
            "postgresql": {
                "listen": format!("0.0.0.0:{PORT}"),
                "connect_address": format!("{host}:{PORT}"),
                "data_dir": self.data(number),
                "bin_dir": postgres::newest_binaries(),
                "pgpass": self.folder.path().join(format!("pgpass{number}")),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": ""},
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "remove_data_directory_on_diverged_timelines": true,
            },
            "watchdog": {"mode": "off"},
        })
    }

    fn file(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("patroni{number}.yml"))
    }

    fn data(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("data{number}"))
    }

    /// Starts a member, without waiting for it.
    pub fn run(&mut self, lab: &Lab, number: u8) {
        let mut arguments = unprivileged::arguments(self.folder.path());
        arguments.extend([program::find("patroni"), self.file(number)].map(|path| path.display().to_string()));
        let process = lab.inside(number, || Process::start("setpriv", arguments));
        self.members.insert(number, process);
    }

    /// Ends a member's Patroni and PostgreSQL without a shutdown.
    pub fn kill(&mut self, number: u8) {
        if let Some(mut process) = self.members.remove(&number) {
            process.end(Signal::KILL);
        }
        let text = std::fs::read_to_string(self.data(number).join("postmaster.pid")).unwrap_or_default();
        if let Some(pid) = text.lines().next().and_then(|line| line.parse().ok()) {
            process::signal(pid, Signal::QUIT);
        }
    }

    /// Waits until one member is the primary and the others stream from it. Returns the primary's box.
    pub fn wait_for_replicas(&self, lab: &Lab) -> u8 {
        wait::until("Patroni has a primary with two replicas", || {
            let is_primary = |number: &u8| {
                let url = format!("http://{}:8008/primary", lab.boxes().second_host(*number));
                let status = program::run(program::command("curl").args(["-sf", "--noproxy", "*", &url]));
                let status: Value = serde_json::from_str(&status.unwrap_or_default()).unwrap_or_default();
                let replicas = status["replication"].as_array().into_iter().flatten();
                let is_streaming = |replica: &&Value| {
                    replica["state"] == "streaming" && replica["application_name"] != "pg_basebackup"
                };
                replicas.filter(is_streaming).count() == 2
            };
            ENDPOINTS.into_iter().find(is_primary).ok_or_else(|| self.output())
        })
    }

    /// The shell command that makes a box the primary.
    pub fn switchover_command(&self, to: u8) -> String {
        let file = self.file(to);
        format!("patronictl -c {} switchover --candidate pg{to} --force", file.display())
    }

    /// Runs `psql` against a server, until it has run its input or failed. Only keepalives end its wait for a proxy that has lost power.
    pub fn psql(server: SocketAddr, input: &str) -> Result<String, String> {
        let mut client = std::process::Command::new(postgres::newest_binaries().join("psql"));
        client.args([
            "-XqAt",
            "-v",
            "ON_ERROR_STOP=1",
            &format!("postgresql://postgres@{server}/postgres?keepalives_idle=10&keepalives_interval=2"),
        ]);
        program::run_with(&mut client, input)
    }

    fn output(&self) -> String {
        let tails = self
            .members
            .iter()
            .map(|(number, process)| format!("== pg{number}\n{}\n", process.tail()));
        tails.collect()
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        ENDPOINTS.into_iter().for_each(|number| self.kill(number));
    }
}
