//! Machines of their own, each a network namespace with an address on a common switch. Needs root and `ip`.

mod cable;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use guideway_netns::{Namespace, Switch};
use tempfile::TempDir;

use self::cable::Cable;
use crate::process::Process;
use crate::{binary, program};

/// The prefix of every box's address, unless it is asked for another: for documentation (RFC 5737), and in no one's way inside a namespace.
const NETWORK: [u8; 3] = [192, 0, 2];

/// The sets of boxes with a network of their own that this process has made.
static MADE: AtomicU8 = AtomicU8::new(0);

/// Boxes that are removed, with everything in them, when they are dropped.
#[derive(Debug)]
pub struct Boxes {
    network: [u8; 3],
    /// Dropped before the switch.
    cables: Vec<Cable>,
    containers: BTreeMap<u8, Namespace>,
    namespaces: Vec<Namespace>,
    switch: Switch,
    folder: TempDir,
}

impl Boxes {
    /// Makes `count` boxes, numbered from 1, with the addresses 192.0.2.1 and up.
    pub fn make(count: u8) -> Boxes {
        Boxes::make_in(NETWORK, count)
    }

    /// Makes `count` boxes whose addresses no other boxes of this process have: what is known by address, such as who signs
    /// in where, is then known by box.
    pub fn make_apart(count: u8) -> Boxes {
        let serial = MADE.fetch_add(1, Ordering::Relaxed);
        // For tests of networks (RFC 2544).
        Boxes::make_in([198, 18, serial], count)
    }

    fn make_in(network: [u8; 3], count: u8) -> Boxes {
        let mut boxes = Boxes {
            network,
            cables: Vec::new(),
            containers: BTreeMap::new(),
            namespaces: Vec::new(),
            switch: Switch::new(),
            folder: tempfile::tempdir().expect("a temporary folder can be made"),
        };
        for _ in 0..count {
            let number = boxes.add("switch");
            boxes.add_address(number, boxes.host(number));
        }
        boxes
    }

    /// Adds a box without an address, whose `eth0` is on a bridge of the switch. Returns its number.
    pub fn add(&mut self, bridge: &str) -> u8 {
        self.namespaces.push(Namespace::new());
        let number = self.count();
        self.connect(number, "eth0", (bridge, &format!("port{number}")));
        std::fs::create_dir_all(self.folder(number)).expect("a folder for the box");
        number
    }

    /// Gives a box another interface, with a cable to a new port of a bridge of the switch.
    pub fn connect(&self, number: u8, interface: &str, port: (&str, &str)) {
        self.switch.connect(self.namespace(number), interface, port);
    }

    /// Attaches a container to a box's `docker0`. It has the address 172.17.0.2, in every box.
    pub fn add_container(&mut self, number: u8) {
        let container = Namespace::new();
        container.link("eth0", self.namespace(number), "veth0");
        self.ip(number, "link set veth0 master docker0");
        container.run("ip address add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1");
        self.containers.insert(number, container);
    }

    /// Runs `action` in the container of a box.
    pub fn in_container<T: Send>(&self, number: u8, action: impl FnOnce() -> T + Send) -> T {
        self.containers[&number].within(action)
    }

    /// How many there are.
    pub fn count(&self) -> u8 {
        u8::try_from(self.namespaces.len()).expect("boxes are numbered by a byte")
    }

    /// The address of a box that [`Boxes::make`] has made.
    pub fn address(number: u8) -> Ipv4Addr {
        let [a, b, c] = NETWORK;
        Ipv4Addr::new(a, b, c, number)
    }

    /// The address in the boxes' network whose last byte is `last`; that of a box ends in its number.
    pub fn host(&self, last: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, last)
    }

    /// Gives a box one more address.
    pub fn add_address(&self, number: u8, address: Ipv4Addr) {
        self.ip(number, &format!("addr replace {address}/24 dev eth0"));
    }

    /// Connects every box to a second switch by `eth1`, with the address [`Boxes::second_host`].
    pub fn add_second_network(&self) {
        self.switch.ip("link add second up type bridge");
        for number in 1..=self.count() {
            self.connect(number, "eth1", ("second", &format!("second{number}")));
            self.ip(number, &format!("addr add {}/24 dev eth1", self.second_host(number)));
        }
    }

    /// The address of a box in the second network.
    pub fn second_host(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(198, 19, self.network[2], number)
    }

    /// Runs a shell command on the switch, whose ports are `port1` and up, and `second1` and up.
    pub fn on_switch(&self, line: &str) {
        self.read_on_switch(line);
    }

    /// [`Boxes::on_switch`], which returns the output.
    pub fn read_on_switch(&self, line: &str) -> String {
        self.switch.run(line)
    }

    /// Starts a program with its arguments on the switch.
    pub fn start_on_switch(&self, command: Vec<String>) -> Process {
        Process::start("env", self.switch.prefix().into_iter().chain(command))
    }

    /// Runs `ip` with these arguments in a box, and returns its output.
    pub fn ip(&self, number: u8, arguments: &str) -> String {
        self.namespace(number).ip(arguments)
    }

    /// Whether a box has this address on an interface, so that its kernel answers ARP or NDP for it.
    pub fn has_address(&self, number: u8, address: IpAddr) -> bool {
        !self.ip(number, &format!("-o addr show to {address}")).trim().is_empty()
    }

    /// Lets packets take so long between a box and all others, each way; one box at a time.
    pub fn move_away(&mut self, number: u8, delay_ms: u32) {
        self.cables.clear();
        self.delay_port(("switch", &format!("port{number}")), delay_ms);
    }

    /// Delays the frames of a port of a bridge, each way, in place of any earlier delay.
    pub fn delay_port(&mut self, port: (&'static str, &str), delay_ms: u32) {
        self.cables.retain(|cable| cable.port != port.1);
        let cable = Cable::lay(&self.switch, port, self.folder.path(), delay_ms);
        self.cables.push(cable);
    }

    /// Ends what [`Boxes::move_away`] has begun.
    pub fn move_back(&mut self) {
        self.cables.clear();
    }

    /// Moves the calling thread into a box: the sockets it makes, the threads it starts and the programs it runs are there.
    /// It stays there when the boxes are removed, so this is for a thread that ends with them, as that of a test does.
    pub fn enter(&self, number: u8) {
        self.namespace(number).enter();
    }

    /// What stands before a program and its arguments to run it in a box.
    pub fn inside(&self, number: u8) -> Vec<String> {
        self.namespace(number).prefix()
    }

    /// What a box has of its own of the file system, in the stead of `/etc/guideway` and `/var/lib/guideway`.
    pub fn folder(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("box-{number}"))
    }

    /// Runs lines of shell in a box as they stand in a document, with variables set; what they print.
    pub fn run(&self, number: u8, lines: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let mut command = program::command("ip");
        self.shell(&mut command, number, lines);
        program::run(command.envs(variables.iter().copied()))
    }

    /// Starts lines of shell in a box, which go on until they are ended.
    pub fn start(&self, number: u8, lines: &str) -> Process {
        let mut command = Command::new("ip");
        self.shell(&mut command, number, &format!("exec {lines}"));
        let environment = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let settings = environment.map(|(name, value)| format!("{}={}", name.display(), value.display()));
        let arguments = command.get_args().map(|argument| argument.display().to_string());
        let whole: Vec<String> = settings.chain(["ip".to_owned()]).chain(arguments).collect();
        Process::start("env", whole)
    }

    fn shell(&self, command: &mut Command, number: u8, lines: &str) {
        let folder = self.folder(number).display().to_string();
        let lines = lines
            .replace("/etc/guideway", &folder)
            .replace("/var/lib/guideway", &format!("{folder}/data"));
        let binaries = binary::guideway();
        let binaries = binaries.parent().unwrap_or(Path::new("/"));
        let path = std::env::var("PATH").unwrap_or_default();
        command
            .args([
                "netns",
                "exec",
                self.namespace(number).name(),
                "bash",
                "-euo",
                "pipefail",
                "-c",
                &lines,
            ])
            .env("PATH", format!("{}:{path}", binaries.display()))
            .env("GUIDEWAY_CONFIG", format!("{folder}/guideway.toml"));
    }

    fn namespace(&self, number: u8) -> &Namespace {
        &self.namespaces[usize::from(number) - 1]
    }
}
