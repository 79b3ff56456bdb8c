//! A single node, managed as an operator would: a configuration, then `join` or `restore`, then `run`.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::api::Api;
use crate::process::Process;
use crate::{binary, credentials, http, manifest, program, samples, wait};

/// A node with a directory and an address of its own. Dropping it ends its process.
#[derive(Debug)]
pub struct Member {
    name: String,
    address: Ipv4Addr,
    config: PathBuf,
    data_dir: PathBuf,
    binary: PathBuf,
    /// Additional configuration lines.
    settings: String,
    process: Option<Process>,
}

impl Member {
    /// Writes the configuration of a node below `folder`; nothing runs yet.
    pub fn prepare(folder: &Path, name: &str, address: Ipv4Addr) -> Member {
        let own = folder.join(name);
        std::fs::create_dir_all(&own).expect("a directory can be made");
        let member = Member {
            name: name.to_owned(),
            address,
            config: own.join("guideway.toml"),
            data_dir: own.join("data"),
            binary: binary::guideway(),
            settings: String::new(),
            process: None,
        };
        member.write_config();
        member
    }

    /// Renames the node before it joins.
    pub fn rename(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.write_config();
    }

    /// Changes the address for the next start.
    pub fn readdress(&mut self, address: Ipv4Addr) {
        self.address = address;
        self.write_config();
    }

    /// Adds a line to its configuration, from its next start on.
    pub fn set(&mut self, line: &str) {
        self.settings += &format!("{line}\n");
        self.write_config();
    }

    /// Changes the binary for commands and the next start.
    pub fn use_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    fn write_config(&self) {
        let (name, address, data_dir) = (&self.name, self.address, self.data_dir.display());
        let text = format!(
            "name = \"{name}\"\n\
             data_dir = \"{data_dir}\"\n\
             peer.listen = \"{address}:7444\"\n\
             api.listen = \"{address}:7443\"\n\
             metrics.listen = \"{address}:7445\"\n\
             data.address = \"{address}\"\n\
             shutdown.deadline = \"1s\"\n"
        );
        std::fs::write(&self.config, text + &self.settings).expect("the configuration can be written");
    }

    /// Runs `guideway` with this node's configuration. Returns standard output, or all output on failure.
    pub fn guideway(&self, arguments: &[&str]) -> Result<String, String> {
        program::run(&mut self.command(arguments))
    }

    /// The command line of `guideway` with its configuration.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments).arg("--config").arg(&self.config);
        command
    }

    /// Joins with a token from the member whose configuration file is `through`.
    pub fn join(&self, through: &Path) {
        let token = invited(through);
        let joined = self.guideway(&["join", "--token", &token]);
        joined.unwrap_or_else(|failure| panic!("{}: {failure}", self.name));
    }

    /// Starts it and waits until it is ready.
    pub fn start(&mut self) {
        let mut process = self.spawn();
        let kubeconfig = self.data_dir.join("admin.kubeconfig");
        if !kubeconfig.exists() {
            wait::until("a new kubeconfig", || {
                assert!(process.exited().is_none(), "{} ended:\n{}", self.name, process.tail());
                self.guideway(&["kubeconfig"])
            });
        }
        credentials::show(&kubeconfig, &format!("{}:7443", self.address));
        let api = self.api();
        wait::until(&format!("{} is ready", self.name), || {
            assert!(process.exited().is_none(), "{} ended:\n{}", self.name, process.tail());
            let response = api.get("/readyz").map_err(|error| error.to_string())?;
            match response.status {
                200 => Ok(()),
                status => Err(format!("{status}: {}\n{}", response.text(), process.tail())),
            }
        });
        self.process = Some(process);
    }

    /// Starts the node without waiting; the caller owns the process.
    pub fn spawn(&self) -> Process {
        Process::start(
            &self.binary,
            ["run".as_ref(), "--config".as_ref(), self.config.as_os_str()],
        )
    }

    /// The output of its process so far.
    pub fn output(&self) -> Vec<String> {
        self.process.as_ref().map(Process::output).unwrap_or_default()
    }

    /// Ends its process with `kill -9`.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::KILL);
        }
    }

    /// Its Prometheus metrics.
    pub fn metrics(&self) -> String {
        let page = http::get(&format!("http://{}:7445/metrics", self.address));
        page.expect("a running node serves metrics").text()
    }

    /// Writes until the node has made a snapshot; for a node with a small `store.snapshot_log_bytes`.
    pub fn force_snapshot(&self) {
        let (api, filler) = (self.api(), manifest::config_map("filler", &"x".repeat(300_000)));
        wait::until("a snapshot", || {
            api.apply(&filler);
            api.delete(&filler);
            let bytes = samples::sum(&self.metrics(), "guideway_consensus_snapshot_bytes", &[]);
            (bytes > 0.0).then_some(()).ok_or("there is none".to_owned())
        });
    }

    /// Ends its process.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Its API.
    pub fn api(&self) -> Api {
        Api::new(&format!("https://{}:7443", self.address))
    }

    /// The address of its listeners.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Its configuration.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}

/// Runs `guideway` with a configuration. Returns standard output, or all output on failure.
pub fn guideway(config: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary::guideway());
    program::run(command.args(arguments).arg("--config").arg(config))
}

/// The token that `guideway invite` prints.
pub fn invited(config: &Path) -> String {
    let printed = wait::until("a token to join with", || guideway(config, &["invite"]));
    let token = printed.lines().find(|line| !line.starts_with('#'));
    token.expect("a token is printed").to_owned()
}
