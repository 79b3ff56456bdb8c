//! Promise: the examples in the help texts cover a week's routine, and an export rebuilds the cluster.

mod objects;
mod policies;
mod prune;
mod teams;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, binary, program, wait};

/// Runs shell lines against a cluster, with the test's addresses and ports in place of those in the examples.
struct Shell {
    kubeconfig: PathBuf,
    directory: PathBuf,
    replacements: Vec<(&'static str, String)>,
}

impl Shell {
    fn new(cluster: &Cluster, directory: &Path) -> Shell {
        Shell {
            kubeconfig: cluster.kubeconfig().to_owned(),
            directory: directory.to_owned(),
            replacements: Vec::new(),
        }
    }

    fn try_run(&self, lines: &str) -> Result<String, String> {
        let mut command = program::command("bash");
        let script = format!("guideway() {{ \"$BINARY\" \"$@\"; }}\n{lines}");
        command
            .args(["-euo", "pipefail", "-c", &script])
            .current_dir(&self.directory);
        command
            .env("BINARY", binary::guideway())
            .env("KUBECONFIG", &self.kubeconfig);
        program::run(command.env_remove("GUIDEWAY_SERVER").env_remove("VISUAL"))
    }

    #[track_caller]
    fn run(&self, lines: &str) -> String {
        match self.try_run(lines) {
            Ok(printed) => printed,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// The example below this comment in a command's help.
    fn example(&self, command: &str, comment: &str) -> String {
        let help = self.run(&format!("guideway help {command}"));
        let mut lines = help
            .lines()
            .skip_while(|line| !line.starts_with(&format!("  # {comment}")));
        let line = lines
            .nth(1)
            .unwrap_or_else(|| panic!("no example {comment:?} in {help}"));
        let words = line.split(' ').map(|word| {
            let parts = word.split_inclusive([':', ',', '=']).map(|part| {
                let (value, end) = part.split_at(part.trim_end_matches([':', ',', '=']).len());
                let own = self.replacements.iter().find(|(example, _)| *example == value);
                own.map_or(value, |(_, own)| own).to_owned() + end
            });
            String::from_iter(parts)
        });
        Vec::from_iter(words).join(" ")
    }

    #[track_caller]
    fn follow(&self, command: &str, comment: &str) -> String {
        self.run(&self.example(command, comment))
    }
}

/// How many of 200 connections each server gets.
fn shares(listener: SocketAddr, client: Ipv4Addr) -> BTreeMap<String, usize> {
    let mut shares = BTreeMap::new();
    for _ in 0..200 {
        match traffic::ask(listener, client) {
            Ok(Answer::Label(label)) => *shares.entry(label).or_default() += 1,
            other => panic!("{other:?}"),
        }
    }
    shares
}

/// The servers that each of 20 clients reaches through both ports.
fn servers_by_client(
    cluster: &Cluster,
    listeners: [SocketAddr; 2],
    servers: &[[DatagramEndpoint; 2]],
    tag: &str,
) -> Vec<Vec<usize>> {
    let of_client = |number: u8| {
        let question = format!("{tag} {number}").into_bytes();
        for listener in listeners {
            let socket = datagrams::client(listener, cluster.addresses().client(number)).expect("a socket");
            datagrams::ask(&socket, &question, |answer| answer == question).expect("an echo");
        }
        let has_both = |ports: &[DatagramEndpoint; 2]| ports.iter().all(|port| port.received().contains(&question));
        Vec::from_iter((0..servers.len()).filter(|server| has_both(&servers[*server])))
    };
    (0..20).map(of_client).collect()
}

fn run_a_canary(shell: &Shell, web: SocketAddr, client: Ipv4Addr, canary: Ipv4Addr) {
    let mut old = Session::open(web, client).expect("a session");
    shell.follow("expose", "Run a canary");
    assert!((4..50).contains(&shares(web, client)["canary"]));
    assert!(
        shell
            .follow("stats", "Compare the errors")
            .contains(&canary.to_string())
    );
    shell.follow("expose", "Promote the canary");
    assert_eq!(shares(web, client), [("canary".to_owned(), 200)].into());
    old.echo("still here").expect("an echo");
    drop(old);
    shell.run("guideway expose web --reset weight");
}

fn find_the_busiest_client(shell: &Shell, web: SocketAddr, client: Ipv4Addr) {
    let _busy = [(); 12].map(|()| Session::open(web, client).expect("a session"));
    let top = shell.follow("sessions top", "Find the client");
    assert!(
        top.lines()
            .nth(1)
            .is_some_and(|first| first.ends_with(&format!(" {client}"))),
        "{top}"
    );
}

fn export(shell: &Shell) -> String {
    shell.run("mkdir cluster");
    shell.follow("export", "Save the configuration");
    let exported = shell.run("cat cluster/guideway.yaml");
    let stale = [
        "status",
        "resourceVersion",
        "uid:",
        "weight",
        "ClusterRole",
        "FloatingAddress",
        "kind: Namespace",
    ];
    assert!(
        stale.iter().all(|word| !exported.contains(word)) && exported.contains("IPAddressPool"),
        "{exported}"
    );
    exported
}

#[test]
fn help_examples_do_a_weeks_routine() {
    let (cluster, empty) = (Cluster::start_single(), Cluster::start_single());
    let directory = tempfile::tempdir().expect("a directory");
    let (addresses, mut shell) = (cluster.addresses(), Shell::new(&cluster, directory.path()));
    let [hosts @ .., floating] = [0, 1, 2, 3].map(|number| addresses.endpoint(number));
    let [http, port, ike, nat] = [(); 4].map(|()| cluster.free_port());
    let own = [hosts[0], hosts[1], hosts[2], floating, addresses.client(1)].map(|ip| ip.to_string());
    shell.replacements.extend(
        ["192.0.2.4", "192.0.2.5", "192.0.2.6", "192.0.2.100", "203.0.113.7"]
            .into_iter()
            .zip(own),
    );
    shell.replacements.extend(
        ["80", "8080", "500", "4500"]
            .into_iter()
            .zip([http, port, ike, nat].map(|port| port.to_string())),
    );
    let _web = [0, 1, 2].map(|number| Endpoint::start_at(["a", "b", "canary"][number], (hosts[number], port).into()));
    let vpn =
        [0, 1].map(|number| [ike, nat].map(|port| DatagramEndpoint::start_at((hosts[number], port).into(), false)));
    let [web, tunnels @ ..] = [http, ike, nat].map(|port| SocketAddr::from((floating, port)));
    let client = addresses.client(0);

    shell.run(&(shell.example("pool create", "Create an address pool") + " --announce None --forwarding Proxy"));
    assert_eq!(shell.follow("expose", "Add a service").trim(), web.to_string());
    let printed = shell.follow("expose", "Keep each IPsec client");
    assert!(
        printed.lines().eq(tunnels.map(|listener| listener.to_string())),
        "{printed}"
    );
    let reached = BTreeSet::from_iter(servers_by_client(&cluster, tunnels, &vpn, "new"));
    assert_eq!(reached, [vec![0], vec![1]].into());

    run_a_canary(&shell, web, client, hosts[2]);

    let drained = shell.run(&(shell.example("drain", "Take every port") + " --close-after 1s"));
    assert_eq!(drained.trim(), format!("server {} is drained", hosts[0]));
    assert!(!shares(web, client).contains_key("a"));
    assert_eq!(servers_by_client(&cluster, tunnels, &vpn, "drained"), vec![vec![1]; 20]);
    let returned = shell.follow("undrain", "Return a server");
    assert_eq!(returned.trim(), format!("server {} is in service", hosts[0]));
    assert!(shares(web, client).contains_key("a"));

    find_the_busiest_client(&shell, web, addresses.client(1));

    let exported = export(&shell);
    shell.run("guideway delete exposedservices --all");
    wait::until_equal("the old cluster's port", &Some(Answer::Refused), || {
        traffic::ask(web, client).ok()
    });
    shell.kubeconfig = empty.kubeconfig().to_owned();
    shell.follow("apply", "Make the cluster match");
    assert_eq!(shell.run("guideway export"), exported);
    assert_eq!(shares(web, client).len(), 3);
    assert!(
        servers_by_client(&cluster, tunnels, &vpn, "rebuilt")
            .iter()
            .all(|servers| servers.len() == 1)
    );
    shell.follow("expose", "Promote the canary");
    assert_eq!(shares(web, client), [("canary".to_owned(), 200)].into());
}
