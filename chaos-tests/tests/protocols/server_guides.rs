//! Promise: servers that judge their clients' addresses work from their guides, and `expose` names the step that is missing.
//!
//! Needs root, OpenSSH 9.8 or later, NFS-Ganesha, PgBouncer, PostgreSQL and the tools: ip, nfs-ls, ss.

use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, Topology};
use guideway_chaos_tests::lab::{OUTSIDE, Setup};
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::Server;
use guideway_chaos_tests::workload::traffic::connect_from;
use guideway_chaos_tests::{page, wait};
use rustix::process::Signal;

const SERVER: u8 = ENDPOINTS[0];
/// These servers refuse to run as root, or then need accounts of their own.
const UNPRIVILEGED: &str = "unshare --user --map-user=65534 --map-group=65534";

/// The blocks of a guide, with the site's addresses.
fn blocks(site: &Site, guide: &str) -> Vec<String> {
    let blocks = page::blocks(Path::new(&format!("docs/protocols/{guide}.md"))).into_iter();
    let own = |text: String, (last, number): (u8, u8)| {
        text.replace(&format!("192.0.2.{last}"), &site.lab.v4(number).to_string())
    };
    blocks
        .map(|block| [(21, SERVER), (22, ENDPOINTS[1])].into_iter().fold(block.text, own))
        .collect()
}

/// Runs a `guideway` command of a guide, and returns what it printed.
fn run(site: &Site, command: &str) -> String {
    let arguments = command.trim().strip_prefix("guideway ").expect("a command");
    let address = arguments
        .starts_with("expose")
        .then(|| format!(" --address {}", site.addresses[IPV4]));
    let arguments = format!("{arguments}{}", address.unwrap_or_default());
    site.lab
        .guideway(1, &arguments)
        .unwrap_or_else(|failure| panic!("{command}: {failure}"))
}

/// Returns the path.
fn write(site: &Site, name: &str, text: &str) -> String {
    let path = site.lab.boxes().folder(SERVER).join(name);
    std::fs::write(&path, text).expect("a file");
    path.display().to_string()
}

fn start(site: &Site, command: &str, port: u16) -> Process {
    let process = site.lab.boxes().start(SERVER, command);
    wait::until(&format!("{command} listens"), || {
        let sockets = site.lab.must(SERVER, &format!("ss -Hltn sport = :{port}"));
        (!sockets.trim().is_empty()).then_some(()).ok_or_else(|| process.tail())
    });
    process
}

/// Follows a guide without its flag, which `expose` must then name.
fn expose_without_client_address(site: &Site, command: &str) {
    let printed = run(site, &command.replace(" --preserve-client-address", ""));
    assert!(printed.contains("Add --preserve-client-address"), "{printed}");
}

#[test]
fn servers_work_from_their_guides() {
    let site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout().patient());
    one_ssh_client_does_not_lock_out_another(&site);
    nfs_admits_a_reserved_port(&site);
    pgbouncer_is_down_with_its_database(&site);
    users_return_to_a_draining_desktop_server(&site);
}

fn one_ssh_client_does_not_lock_out_another(site: &Site) {
    let programs = std::env::var("OPENSSH_BIN").expect("OPENSSH_BIN, which `make test-all` sets");
    let key = site.lab.boxes().folder(SERVER).join("key").display().to_string();
    site.lab.must(
        SERVER,
        &format!(
            "{programs}/ssh-keygen -q -t ed25519 -N '' -f {key}; echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start"
        ),
    );
    let _sshd = start(
        site,
        &format!("{UNPRIVILEGED} {programs}/sshd -D -e -f /dev/null -h {key} -o PidFile=none"),
        22,
    );
    let guide = blocks(site, "ssh");
    expose_without_client_address(site, &guide[0]);
    run(site, &guide[0]);
    site.configure(&[SERVER], "");

    let (server, clients) = (
        SocketAddr::new(site.addresses[IPV4], 2222),
        [site.lab.v4(OUTSIDE), site.lab.v4(60)],
    );
    site.lab
        .must(OUTSIDE, &format!("ip address add {}/32 dev eth0", clients[1]));
    let is_admitted = |client: IpAddr| {
        let (stream, mut line) = (connect_from(server, SocketAddr::new(client, 0)), String::new());
        stream
            .and_then(|stream| BufReader::new(stream).read_line(&mut line))
            .is_ok()
            && line.starts_with("SSH-")
    };
    wait::until_equal("sshd greets", &true, || is_admitted(clients[1]));
    let options = format!(
        "-F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -i {key} -p 2222"
    );
    wait::until_equal("the client with a wrong key is admitted", &false, || {
        let login = site.lab.try_run(
            OUTSIDE,
            &format!("{programs}/ssh {options} -b {} nobody@{} true", clients[0], server.ip()),
        );
        assert!(login.is_err());
        is_admitted(clients[0])
    });
    assert!(is_admitted(clients[1]));
}

fn nfs_admits_a_reserved_port(site: &Site) {
    let folder = site.lab.boxes().folder(SERVER).display().to_string();
    let config = format!(
        "NFS_CORE_PARAM {{ Protocols = 4; Enable_UDP = false; Enable_NLM = false; Enable_RQUOTA = false; }}
         NFSV4 {{ Graceless = true; RecoveryRoot = {folder}; }}
         EXPORT {{ Export_Id = 1; Path = /data; Pseudo = /data; PrivilegedPort = true; FSAL {{ Name = MEM; }}
                   CLIENT {{ Clients = {}; Access_Type = RW; }} }}",
        site.lab.v4(OUTSIDE)
    );
    let config = write(site, "ganesha.conf", &config);
    let _ganesha = start(
        site,
        &format!("ganesha.nfsd -F -f {config} -L STDERR -p {folder}/ganesha.pid"),
        2049,
    );
    let list = |server: IpAddr| {
        site.lab
            .try_run(OUTSIDE, &format!("timeout 20 nfs-ls 'nfs://{server}/data?version=4'"))
    };
    wait::until("the server admits the client itself", || list(site.lab.v4(SERVER)));
    let guide = blocks(site, "nfs");
    let unsafe_command = guide[0].trim().replace(" --preserve-client-address", "");
    let refusal = site.lab.guideway(1, unsafe_command.trim_start_matches("guideway "));
    assert!(refusal.is_err_and(|error| error.contains("--allow is required on port 2049")));
    expose_without_client_address(site, &format!("{} --allow any", guide[0].trim()));
    assert!(list(site.addresses[IPV4]).is_err());
    run(site, &guide[0]);
    site.configure(&[SERVER], "");
    wait::until("the export is listed", || list(site.addresses[IPV4]));
}

fn pgbouncer_is_down_with_its_database(site: &Site) {
    let mut postgres = Postgres::start(site.lab.v4(OUTSIDE));
    let (database, guide) = (postgres.address(), blocks(site, "pgbouncer"));
    postgres
        .psql(database, "create role guideway login password 'probe'")
        .expect("a role");
    let config = format!(
        "[databases]\npostgres = host={} port={} user=guideway password=probe\n[pgbouncer]\nlisten_addr = *\nunix_socket_dir =\n\
         auth_type = scram-sha-256\nauth_file = {}\n{}",
        database.ip(),
        database.port(),
        write(site, "users", "\"guideway\" \"probe\"\n"),
        guide[1]
    );
    let pgbouncer = start(
        site,
        &format!("{UNPRIVILEGED} pgbouncer {}", write(site, "pgbouncer.ini", &config)),
        6432,
    );
    let without_login = guide[0].replace(" --check-secret db-check", "");
    let advice = run(site, &without_login);
    assert!(
        advice.contains("--check-secret") && advice.contains("log_connections = 0"),
        "{advice}"
    );
    let login = serde_json::json!({"username": "guideway", "password": "probe"});
    site.lab
        .api(1)
        .apply(&guideway_chaos_tests::manifest::check_secret("db-check", &login));
    let advice = run(site, &guide[0]);
    assert!(advice.contains("log_connections = 0"), "{advice}");
    let advice = run(site, &guide[0]);
    assert!(!advice.contains("log_connections"), "{advice}");
    let wait_health = |wanted: &str| {
        wait::until(wanted, || {
            let table = site
                .lab
                .guideway(1, "get endpointhealths --field-selector spec.route=default/pgbouncer")?;
            table.contains(wanted).then_some(()).ok_or(table)
        });
    };
    wait_health(" Up ");
    assert!(
        !pgbouncer.output().iter().any(|line| line.contains("login attempt")),
        "{}",
        pgbouncer.tail()
    );
    postgres.end(Signal::INT);
    wait_health(" Down ");
}

fn users_return_to_a_draining_desktop_server(site: &Site) {
    let _servers = [SERVER, ENDPOINTS[1]].map(|number| site.lab.inside(number, || Server::tcp(number, 3389)));
    let (guide, server) = (
        blocks(site, "remote-desktop"),
        SocketAddr::new(site.addresses[IPV4], 3389),
    );
    run(site, &guide[0]);
    let mut clients = (61..100).map(|last| {
        site.lab
            .must(OUTSIDE, &format!("ip address add {}/32 dev eth0", site.lab.v4(last)));
        Connection::open(server, site.lab.v4(last)).expect("a connection")
    });
    let user = clients
        .find(|user| user.greeting.endpoint == SERVER)
        .expect("a user of the first server");
    run(site, &guide[1]);
    let mut in_a_row = clients.scan(0, |count, new| {
        *count = if new.greeting.endpoint == SERVER { 0 } else { *count + 1 };
        Some(*count)
    });
    assert!(
        in_a_row.any(|count| count == 12),
        "new users still get the draining server"
    );
    assert_eq!(
        Connection::open(server, user.client.ip())
            .expect("a connection")
            .greeting
            .endpoint,
        SERVER
    );
}
