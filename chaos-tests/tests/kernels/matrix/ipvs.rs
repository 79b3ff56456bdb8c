//! With the manifests of `guideway import keepalived`, clients land where keepalived's IPVS sends them, and the real servers need no change.
//!
//! Needs root, QEMU and keepalived.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_chaos_tests::guest::{Guest, Machine, Nic};
use guideway_chaos_tests::lab::{Lab, Layout, OUTSIDE, Setup};
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use guideway_chaos_tests::workload::servers::{Greeting, Server};
use guideway_chaos_tests::{program, wait};

/// Real servers on the inner network, whose gateway is the inner virtual address. The last is the sorry server.
const NAT_SERVERS: [u8; 3] = [5, 6, 7];
/// Real servers with the second virtual address on loopback.
const DIRECT_SERVERS: [u8; 2] = [8, 9];
/// The last byte of the director's own addresses.
const DIRECTOR: u8 = 50;
/// The last bytes of the clients' addresses.
const CLIENTS: [u8; 4] = [60, 61, 62, 63];
/// The last bytes of the virtual addresses.
const NAT: u8 = 100;
const DIRECT: u8 = 101;

#[test]
fn imported_virtual_servers_agree_with_ipvs() {
    let mut machine = Machine::new("6.1");
    let layout = Layout {
        boxes: 9,
        ..Layout::default()
    };
    let lab = Lab::start_with(&Setup::Plain, &layout);
    set_up_hosts(&lab);
    let file = lab.boxes().folder(1).join("keepalived.conf");
    std::fs::write(&file, configuration(&lab)).expect("a new file");
    let copies = tempfile::tempdir().expect("a temporary directory");
    machine.files = keepalived_files(copies.path());
    machine.files.push(file.clone());
    machine.nics = ["eth0", "eth1"]
        .map(|name| Nic {
            name,
            driver: "virtio_net",
        })
        .into();

    let director = Guest::boot(lab.boxes(), &machine);
    lab.boxes()
        .on_switch("ip link set tap-eth0 master switch up; ip link set tap-eth1 master second up");
    director.must(&format!(
        "ip addr add {}/24 dev eth0; ip addr add {}/24 dev eth1; ip link set eth0 up; ip link set eth1 up
         echo 1 >/proc/sys/net/ipv4/ip_forward; modprobe ip_vs
         systemd-run --setenv LD_LIBRARY_PATH=/root /root/keepalived --dont-fork --log-console --use-file /root/keepalived.conf",
        lab.v4(DIRECTOR),
        lab.boxes().second_host(DIRECTOR)
    ));
    assert_behaviour(&lab, "IPVS");
    let table = director.must("cat /proc/net/ip_vs");
    assert!(table.contains("Masq") && table.contains("Route"), "{table}");
    director.cut_power();

    lab.must(
        1,
        &format!("guideway import keepalived {0} --allow any >{0}.yaml", file.display()),
    );
    lab.guideway(1, &format!("apply -f {}.yaml", file.display()))
        .expect("valid manifests");
    assert_behaviour(&lab, "Guideway");
}

/// Weights, port translation, the client's address, persistence, failed checks, the sorry server and recovery.
fn assert_behaviour(lab: &Lab, balancer: &str) {
    let expect = |expected: &[(u8, usize)], what: &str, greet: &dyn Fn() -> Option<Greeting>| {
        let count = expected.iter().map(|(_, count)| count).sum();
        let expected = expected
            .iter()
            .map(|(number, count)| (Some((*number, lab.v4(OUTSIDE))), *count));
        wait::until_equal(
            &format!("{what} with {balancer}"),
            &expected.collect::<BTreeMap<_, _>>(),
            || {
                let mut counts = BTreeMap::new();
                for _ in 0..count {
                    let seen = greet().map(|greeting| (greeting.endpoint, greeting.peer.ip()));
                    *counts.entry(seen).or_default() += 1;
                    if seen.is_none() {
                        break;
                    }
                }
                counts
            },
        );
    };
    let tcp = |number: u8, port: u16| lab.inside(number, || Server::tcp(number, port));
    let [heavy, light, _sorry] = NAT_SERVERS.map(|number| tcp(number, 8080));
    let _direct = DIRECT_SERVERS.map(|number| tcp(number, 80));
    let _udp = [5, 6].map(|number| {
        lab.inside(number, || {
            Server::udp(number, 5353, &[lab.boxes().second_host(number).into()])
        })
    });

    let nat = || greeting(lab.v4(NAT), lab.v4(OUTSIDE));
    expect(&[(5, 12), (6, 4)], "weighted NAT", &nat);
    expect(&[(5, 4), (6, 4)], "UDP", &|| {
        Flow::open(SocketAddr::new(lab.v4(NAT), 53), lab.v4(OUTSIDE))
            .map(|flow| flow.greeting)
            .ok()
    });
    wait::until_equal(
        &format!("persistence with {balancer}"),
        &Some(BTreeSet::from(DIRECT_SERVERS)),
        || {
            let server_of = |client: IpAddr| {
                let seen = (0..4)
                    .map(|_| greeting(lab.v4(DIRECT), client).map(|greeting| (greeting.endpoint, greeting.peer.ip())));
                let seen: BTreeSet<(u8, IpAddr)> = seen.collect::<Option<_>>()?;
                let (server, peer) = seen.first().filter(|_| seen.len() == 1)?;
                (*peer == client).then_some(*server)
            };
            CLIENTS.into_iter().map(|last| server_of(lab.v4(last))).collect()
        },
    );

    drop(heavy);
    expect(&[(6, 8)], "one failed server", &nat);
    drop(light);
    expect(&[(7, 8)], "the sorry server", &nat);
    let _heavy = tcp(5, 8080);
    expect(&[(5, 8)], "a recovered server", &nat);
}

fn greeting(address: IpAddr, client: IpAddr) -> Option<Greeting> {
    let connection = Connection::open_within(SocketAddr::new(address, 80), client, Duration::from_secs(3));
    connection.ok().map(|connection| connection.greeting)
}

/// As the LVS documentation sets them up.
fn set_up_hosts(lab: &Lab) {
    let gateway = lab.boxes().second_host(NAT);
    for number in NAT_SERVERS {
        lab.must(
            number,
            &format!("ip link del eth0; ip route replace default via {gateway}"),
        );
    }
    for number in DIRECT_SERVERS {
        let settings = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        lab.must(number, &format!("{settings}; ip addr add {}/32 dev lo", lab.v4(DIRECT)));
    }
    for last in CLIENTS {
        lab.boxes()
            .ip(OUTSIDE, &format!("addr add {}/24 dev eth0", lab.v4(last)));
    }
}

fn configuration(lab: &Lab) -> String {
    let (nat, direct, inner) = (lab.v4(NAT), lab.v4(DIRECT), lab.boxes().second_host(NAT));
    let [a, b, sorry] = NAT_SERVERS.map(|number| lab.boxes().second_host(number));
    let [c, d] = DIRECT_SERVERS.map(|number| lab.v4(number));
    let check = "TCP_CHECK {\nconnect_timeout 3\n}";
    format!(
        "vrrp_instance outer {{\ninterface eth0\nvirtual_router_id 1\nvirtual_ipaddress {{\n{nat}\n{direct}\n}}\n}}
         vrrp_instance inner {{\ninterface eth1\nvirtual_router_id 2\nvirtual_ipaddress {{\n{inner}\n}}\n}}
         virtual_server {nat} 80 {{\ndelay_loop 1\nlb_algo wrr\nlb_kind NAT\nprotocol TCP\nsorry_server {sorry} 8080
           real_server {a} 8080 {{\nweight 3\n{check}\n}}\nreal_server {b} 8080 {{\n{check}\n}}\n}}
         virtual_server {nat} 53 {{\nlb_algo rr
           real_server {a} 5353 {{\nweight 3\n}}\nreal_server {b} 5353 {{\nweight 1\n}}\n}}
         virtual_server {direct} 80 {{\nlb_algo rr\nlb_kind DR\npersistence_timeout 600\nprotocol TCP
           real_server {c} 80 {{\nweight 1\n}}\nreal_server {d} 80 {{\nweight 1\n}}\n}}\n"
    )
}

/// Copies of this machine's keepalived and its libraries, for a guest of the same Debian release.
fn keepalived_files(directory: &Path) -> Vec<PathBuf> {
    let keepalived = program::find("keepalived");
    let libraries = program::must(program::command("ldd").arg(&keepalived));
    let libraries = libraries
        .lines()
        .filter_map(|line| line.split_once(" => ")?.1.split(' ').next());
    // The guest's C library belongs to its dynamic loader.
    let files = libraries
        .filter(|path| !path.ends_with("/libc.so.6"))
        .map(PathBuf::from)
        .chain([keepalived]);
    let copy = |file: PathBuf| {
        let copy = directory.join(file.file_name().expect("a file"));
        std::fs::copy(&file, &copy).expect("a readable file");
        copy
    };
    files.map(copy).collect()
}
