//! The manual's recipes for Redis and Galera, with a writer that is cut off from its peers but not from the nodes.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::site::{ENDPOINTS, Site};
use guideway_chaos_tests::mariadb::MariaDb;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{manifest, program, repository, unprivileged, wait};
use serde_json::json;

use super::{apply_recipe, localize, wait_for_writer};

const FIRST: u8 = ENDPOINTS[0];

fn listener(site: &Site, gateway: &str, port: u16) -> SocketAddr {
    let (api, gateway) = (site.lab.api(1), manifest::gateway(gateway, &[]));
    api.wait_condition(&gateway, "Programmed", "True");
    let address = api.read(&gateway)["status"]["addresses"][0]["value"].take();
    SocketAddr::new(serde_json::from_value(address).expect("an address"), port)
}

/// Drops what the first endpoint gets from the others, on both networks.
fn isolate_first(site: &Site) {
    let peers = ENDPOINTS[1..]
        .iter()
        .flat_map(|number| [site.lab.boxes().host(*number), site.lab.boxes().second_host(*number)]);
    let peers = Vec::from_iter(peers.map(|address| address.to_string())).join(", ");
    let chain = |hook: &str, side: &str| {
        format!("chain {hook} {{ type filter hook {hook} priority 0; ip {side} {{ {peers} }} drop; }}")
    };
    let (input, output) = (chain("input", "saddr"), chain("output", "daddr"));
    site.lab
        .must(FIRST, &format!("nft 'add table ip isolation {{ {input}; {output}; }}'"));
}

pub(crate) fn deposed_redis_master_gets_no_write(site: &mut Site) {
    let host = |number: u8| site.lab.boxes().host(number);
    let [old, new] = [FIRST, ENDPOINTS[1]].map(|number| site.lab.inside(number, || Redis::start(host(number), 6379)));
    let sentinels = ENDPOINTS.map(|number| site.lab.inside(number, || Redis::start_sentinel(host(number), 26379)));
    let ask = |server: SocketAddr, line: &str| redis::ask(server, &Vec::from_iter(line.split(' ')));
    let wait_for_reply = |server: &Redis, line: &str, text: &str| {
        wait::until(line, || {
            ask(server.address(), line).and_then(|reply| reply.contains(text).then_some(()).ok_or(reply))
        });
    };
    wait_for_reply(&old, "config set repl-diskless-sync-delay 0", "OK");
    wait_for_reply(&new, "config set masterauth guideway", "OK");
    wait_for_reply(&new, &format!("replicaof {} 6379", host(FIRST)), "OK");
    wait_for_reply(&new, "info replication", "master_link_status:up");
    for sentinel in &sentinels {
        wait_for_reply(sentinel, &format!("sentinel monitor main {} 6379 2", host(FIRST)), "OK");
        wait_for_reply(
            sentinel,
            "sentinel set main auth-pass guideway down-after-milliseconds 3000 failover-timeout 5000",
            "OK",
        );
    }
    for sentinel in &sentinels {
        wait_for_reply(
            sentinel,
            "sentinel master main",
            "num-slaves\n1\nnum-other-sentinels\n2",
        );
    }
    let secret = manifest::check_secret("sentinel", &json!({"password": "guideway"}));
    site.lab.api(1).apply(&secret);
    apply_recipe(site, "docs/protocols/redis.md");
    wait_for_writer(site, 1, "redis", |number| number == FIRST);
    let listener = listener(site, "redis", 6379);
    wait::until("a write", || ask(listener, "incr writes"));

    let mut kept = BufReader::new(TcpStream::connect(listener).expect("a connection"));
    let mut send = |line: &str| {
        let mut reply = String::new();
        write!(kept.get_mut(), "{line}\r\n")
            .and_then(|()| kept.read_line(&mut reply))
            .map(|_| reply)
    };
    assert_eq!(send("AUTH guideway").expect("a reply"), "+OK\r\n");
    isolate_first(site);
    wait_for_writer(site, 1, "redis", |number| number != FIRST);
    let before = ask(old.address(), "get writes");
    assert!(
        send("INCR writes").unwrap_or_default().is_empty(),
        "the old master's connection is open"
    );
    for _ in 0..10 {
        ask(listener, "incr later").expect("a write");
    }
    assert_eq!(ask(new.address(), "get later").as_deref(), Ok("10"));
    assert_eq!(ask(old.address(), "get writes"), before);
    wait_for_reply(&old, "info replication", "role:master");
}

pub(crate) fn galera_server_without_its_peers_is_replaced(site: &mut Site) {
    let (boxes, folder) = (site.lab.boxes(), tempfile::tempdir().expect("a directory"));
    let certificate = Certificate::make(folder.path(), "galera.test");
    unprivileged::own(folder.path());
    let servers = ENDPOINTS.map(|number| {
        let peer = (number != FIRST).then(|| boxes.second_host(FIRST));
        site.lab.inside(number, || {
            // The manual recommends `require_secure_transport`. One server has no TLS at all.
            let tls = (number != ENDPOINTS[2]).then_some(&certificate);
            MariaDb::start_galera((boxes.host(number), 3306), boxes.second_host(number), peer, tls)
        })
    });
    let schema = "create database shop; create table shop.writes (id serial); create user shop@'%'; \
                  grant all on shop.* to shop@'%'";
    servers[0].sql(schema).expect("a schema");
    let page = repository::read(std::path::Path::new("docs/protocols/mysql.md"));
    let command = page
        .lines()
        .find(|line| line.contains("--check galera"))
        .expect("a recipe");
    let arguments = localize(site, command).replace("guideway ", "");
    let at_once = format!("{arguments} --no-wait");
    site.lab.guideway(1, &at_once).expect("a valid recipe");
    wait::until("the server's own error about the check's user", || {
        let healths = site.lab.guideway(1, "get endpointhealths -o json")?;
        (healths.contains("Access denied for user").then_some(())).ok_or(healths)
    });
    servers[0].sql("create user guideway@'%'").expect("a user");
    wait_for_writer(site, 1, "galera", |number| number == FIRST);
    site.lab.guideway(1, &arguments).expect("a valid recipe");
    let listener = listener(site, "galera", 3306);
    let write = || {
        let mut client = program::command("mariadb");
        client.args([
            "--no-defaults",
            "--user=shop",
            "--skip-column-names",
            "--skip-ssl-verify-server-cert",
            "--host",
            &listener.ip().to_string(),
        ]);
        let output =
            program::run(client.args(["--execute", "insert into shop.writes values (); select @@bind_address"]));
        output.map(|address| address.trim().to_owned())
    };
    assert_eq!(write(), Ok(boxes.host(FIRST).to_string()));

    isolate_first(site);
    let (next, _) = wait_for_writer(site, 1, "galera", |number| number != FIRST);
    assert_eq!(wait::until("a write", write), boxes.host(next).to_string());
    assert!(servers[0].sql("show status").is_ok(), "it still admits logins");
    let healths = site.lab.guideway(1, "get endpointhealths -o json").expect("the checks");
    assert!(
        healths.contains("is not synced with a primary Galera component"),
        "{healths}"
    );

    site.lab.guideway(1, "switchover backend/galera").expect("a switchover");
    let (last, _) = wait_for_writer(site, 1, "galera", |number| ![FIRST, next].contains(&number));
    assert_eq!(write(), Ok(boxes.host(last).to_string()));

    let mut backend = manifest::backend("galera", &[]);
    backend["spec"] = site.lab.api(1).read(&backend)["spec"].take();
    backend["spec"]["healthCheck"]["active"]["tls"] = json!({});
    site.lab.api(1).apply(&backend);
    wait::until("with `tls`, only the server that has TLS is eligible", || {
        let eligible = site.lab.api(1).read(&backend)["status"]["writer"]["eligible"].take();
        (eligible == json!([servers[1].address()]))
            .then_some(())
            .ok_or_else(|| eligible.to_string())
    });
    // A server without its peers does not shut down.
    servers
        .iter()
        .for_each(|server| server.signal(rustix::process::Signal::KILL));
}
