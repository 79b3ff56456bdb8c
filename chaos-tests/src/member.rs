//! The launcher: one node, managed as an operator would. It gets a configuration, then `init`, `join` or `restore`, then `run`.
//!
//! Clusters and labs consist of these.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::api::Api;
use crate::boxes::Boxes;
use crate::hardware::Hardware;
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
    /// The command prefix that enters the node's network namespace; empty on loopback.
    namespace: Vec<String>,
    /// Additional configuration lines. They replace the defaults of their keys.
    settings: String,
    process: Option<Process>,
}

/// How `guideway run` is started.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// Another binary than the node's own.
    pub binary: Option<PathBuf>,
    /// Environment variables as `NAME=VALUE`, and then the command of a sandbox.
    pub prefix: Vec<String>,
    /// Whether processes that take over in an in-place upgrade end with the test too.
    pub stops_with_test: bool,
    /// The file that gets its output, instead of the [`Process`].
    pub log: Option<PathBuf>,
}

impl Launch {
    /// The mutant binary, with this value of `GUIDEWAY_FAULTY_PART`.
    pub fn mutant(part: &str) -> Launch {
        Launch {
            binary: Some(binary::mutant()),
            prefix: vec![format!("GUIDEWAY_FAULTY_PART={part}")],
            ..Launch::default()
        }
    }

    /// Adds the fault-injection library, if there is one.
    #[must_use]
    pub fn on(mut self, hardware: Option<&mut Hardware>) -> Launch {
        let variables = hardware.map(Hardware::begin).unwrap_or_default().into_iter();
        (self.prefix).splice(
            ..0,
            variables.map(|(name, value)| format!("{name}={}", value.display())),
        );
        self
    }
}

impl Member {
    /// Writes the configuration of a node on loopback, below `folder`; nothing runs yet.
    pub fn prepare(folder: &Path, name: &str, address: Ipv4Addr) -> Member {
        Member::new(&folder.join(name), name, address, Vec::new())
    }

    /// The same for the node `box-NUMBER`, whose peer transport and API listen on `address`.
    pub fn in_box(boxes: &Boxes, number: u8, address: Ipv4Addr) -> Member {
        Member::new(
            &boxes.folder(number),
            &format!("box-{number}"),
            address,
            boxes.inside(number),
        )
    }

    fn new(directory: &Path, name: &str, address: Ipv4Addr, namespace: Vec<String>) -> Member {
        std::fs::create_dir_all(directory).expect("a directory can be made");
        let member = Member {
            name: name.to_owned(),
            address,
            config: directory.join("guideway.toml"),
            data_dir: directory.join("data"),
            binary: binary::guideway(),
            namespace,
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
        let mut defaults = vec![
            ("name", name.clone()),
            ("data_dir", data_dir.to_string()),
            ("peer.listen", format!("{address}:7444")),
            ("api.listen", format!("{address}:7443")),
        ];
        if self.namespace.is_empty() {
            defaults.extend([
                ("metrics.listen", format!("{address}:7445")),
                ("data.address", address.to_string()),
                ("shutdown.deadline", "1s".to_owned()),
            ]);
        }
        let is_set = |key: &str| (self.settings.lines()).any(|line| line.split([' ', '=']).next() == Some(key));
        defaults.retain(|(key, _)| !is_set(key));
        let text = String::from_iter(defaults.iter().map(|(key, value)| format!("{key} = \"{value}\"\n")));
        std::fs::write(&self.config, text + &self.settings).expect("the configuration can be written");
    }

    /// Runs `guideway` with this node's configuration. Returns standard output, or all output on failure.
    pub fn guideway(&self, arguments: &[&str]) -> Result<String, String> {
        program::run(&mut self.command(arguments))
    }

    /// The command line of `guideway` with its configuration.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = match self.namespace.split_first() {
            Some((ip, rest)) => {
                let mut command = program::command(ip);
                command.args(rest).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        command.args(arguments).arg("--config").arg(&self.config);
        command
    }

    /// Creates a cluster, or joins that of a running member, and registers the administrator's credentials.
    pub fn enrol(&self, through: Option<&Member>) {
        let done = match through {
            Some(through) => self.guideway(&["join", "--token", &through.invite()]),
            None => self.guideway(&["init"]),
        };
        done.unwrap_or_else(|failure| panic!("{}: {failure}", self.name));
        credentials::read(&self.kubeconfig());
    }

    /// A join token from this node, once it runs.
    pub fn invite(&self) -> String {
        token(|| self.guideway(&["invite"]))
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
        let kubeconfig = self.kubeconfig();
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
        self.spawn_with(&Launch::default())
    }

    /// [`Member::spawn`] in another way.
    pub fn spawn_with(&self, launch: &Launch) -> Process {
        let text = |path: &Path| path.display().to_string();
        let mut line = self.namespace.clone();
        if let Some(log) = &launch.log {
            line.extend(["sh", "-c", r#"exec "$@" >>"$0" 2>&1"#, &text(log)].map(str::to_owned));
        }
        line.push("env".to_owned());
        line.extend_from_slice(&launch.prefix);
        let binary = text(launch.binary.as_ref().unwrap_or(&self.binary));
        line.extend([&binary, "run", "--config", &text(&self.config)].map(str::to_owned));
        line.extend((launch.stops_with_test).then(|| format!("--stop-with={}", std::process::id())));
        Process::start(program::find(&line[0]), &line[1..])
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

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The administrator's kubeconfig in its data directory.
    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir.join("admin.kubeconfig")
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
    token(|| guideway(config, &["invite"]))
}

fn token(invite: impl FnMut() -> Result<String, String>) -> String {
    let printed = wait::until("a token to join with", invite);
    let token = printed.lines().find(|line| !line.starts_with('#'));
    token.expect("a token is printed").to_owned()
}
