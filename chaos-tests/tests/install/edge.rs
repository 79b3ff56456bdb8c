//! Promise: the file of docs/start/edge.md serves a whole edge over IPv4 and IPv6, and its forwarded connections survive a power cut.
//!
//! Needs root, BIND, nginx, Postfix, PostgreSQL, kubectl and the tools: curl, dig, ip, openssl.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::lab::site::{ENDPOINTS, Site, Topology, VICTIM};
use guideway_chaos_tests::lab::{OUTSIDE, Setup};
use guideway_chaos_tests::named::{Named, dig};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postfix::Postfix;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::workload::traffic::connect_from;
use guideway_chaos_tests::{Cluster, binary, manifest, page, unprivileged, wait};
use rustix::process::Signal;

/// The boxes of web-1 and db-1, of web-2 and db-2, and of the DNS and mail servers.
const FIRST: u8 = ENDPOINTS[0];
const SECOND: u8 = ENDPOINTS[1];
const THIRD: u8 = ENDPOINTS[2];

/// The page's file, with the site's addresses.
fn file(site: &Site, text: &str) -> String {
    let (v4, v6) = (
        |number| site.lab.v4(number).to_string(),
        |number: u8| site.lab.v6(number.into()).to_string(),
    );
    let own = [
        ("192.0.2.100", site.addresses[0].to_string()),
        ("2001:db8::100", site.addresses[1].to_string()),
        ("10.1.0.0/24", format!("{}/32", v4(OUTSIDE))),
        ("2001:db8:1::/64", format!("{}/128", v6(OUTSIDE))),
        ("10.0.0.11", v4(FIRST)),
        ("10.0.0.12", v4(SECOND)),
        ("10.0.0.21", v4(FIRST)),
        ("10.0.0.22", v4(SECOND)),
        ("2001:db8::21", v6(FIRST)),
        ("2001:db8::22", v6(SECOND)),
        ("10.0.0.31", v4(THIRD)),
        ("10.0.0.41", v4(THIRD)),
    ];
    own.iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Each site answers with its name, and the client's address if a PROXY header had it.
fn start_sites(site: &Site, certificate: &Certificate) -> [Nginx; 5] {
    let sites = [
        ("shop", FIRST, 8443, "ssl proxy_protocol"),
        ("shop", SECOND, 8443, "ssl proxy_protocol"),
        ("blog", FIRST, 9443, "ssl proxy_protocol"),
        ("wiki", SECOND, 8080, ""),
        ("default", SECOND, 9443, "ssl"),
    ];
    sites.map(|(name, number, port, options)| {
        let directives = format!(
            "ssl_certificate {}; ssl_certificate_key {}; location / {{ return 200 \"{name} $proxy_protocol_addr\"; }}",
            certificate.certificate.display(),
            certificate.key.display()
        );
        let address = SocketAddr::new(site.lab.v4(number), port);
        site.lab
            .inside(number, || Nginx::serving(address, options, &directives))
    })
}

#[test]
fn the_page_builds_a_whole_edge() {
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &Site::layout());
    let folder = tempfile::tempdir().expect("a directory");
    let [backends, wiki] =
        ["backend.example.com", "wiki.example.com"].map(|name| Certificate::make(folder.path(), name));
    unprivileged::own(folder.path());
    let _sites = start_sites(&site, &backends);
    let [mut primary, _standby] = [FIRST, SECOND].map(|number| {
        let start = |address| {
            site.lab
                .inside(number, || Postgres::start_inside(Vec::new(), address, 5432))
        };
        site.host(number).map(start)
    });
    site.lab
        .must(THIRD, "echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start");
    let third = site.lab.boxes().host(THIRD);
    let _named = site.lab.inside(THIRD, || Named::start_everywhere("ns-1", third, 53));
    let postfix = site.lab.inside(THIRD, || Postfix::start((third, 587).into()));

    let [manifest, commands] = &page::blocks(Path::new("docs/start/edge.md"))[..] else {
        panic!("the page has a file and its commands");
    };
    assert!(manifest.text.lines().count() <= 60);
    std::fs::write(folder.path().join("edge.yaml"), file(&site, &manifest.text)).expect("a file");
    std::fs::copy(&wiki.certificate, folder.path().join("wiki.crt")).expect("a copy");
    std::fs::copy(&wiki.key, folder.path().join("wiki.key")).expect("a copy");
    let kubectl = Kubectl::new(&site.lab.kubeconfig(1));
    let shell = |lines: &str| {
        let (guideway, folder) = (binary::guideway(), folder.path().display());
        let script = format!(
            "guideway() {{ '{}' \"$@\"; }}\ncd {folder}\n{lines}",
            guideway.display()
        );
        kubectl
            .shell(&script, &[])
            .unwrap_or_else(|failure| panic!("{lines}: {failure}"))
    };
    shell(&commands.text);

    for (address, client) in site.addresses.into_iter().zip(site.host(OUTSIDE)) {
        sites_answer(&site, address, client, &wiki);
        port_80_redirects(address, client);
        dns_and_mail_answer(address, client);
    }
    wait::until_equal("Postfix has the client's address", &true, || {
        postfix
            .log()
            .iter()
            .any(|line| line.contains(&format!("[{}]", site.lab.v4(OUTSIDE))))
    });
    the_file_is_stable_and_exported_exactly(&shell);

    let denied = site.add_clients(60)[0];
    let refused = connect_from((site.addresses[0], 5432).into(), (denied, 0).into());
    assert!(
        refused
            .and_then(|mut stream| stream.read_exact(&mut [0]))
            .is_err_and(|error| error.kind() != std::io::ErrorKind::WouldBlock)
    );
    database_survives_a_power_cut(&mut site, &primary[0]);

    primary.iter_mut().for_each(|server| server.end(Signal::INT));
    for (address, standby) in site.addresses.into_iter().zip(site.host(SECOND)) {
        wait::until_equal("the standby serves", &Ok(standby.to_string()), || {
            primary[0].psql((address, 5432).into(), "select host(inet_server_addr())")
        });
    }
    shell("guideway delete -f edge.yaml");
    assert_eq!(
        shell("guideway get gateways,backends,tcproutes,tlsroutes,udproutes,clienttrafficpolicies -o name"),
        ""
    );
}

fn sites_answer(site: &Site, address: IpAddr, client: IpAddr, wiki: &Certificate) {
    let server = SocketAddr::new(address, 443);
    let verified = format!("--cacert {}", wiki.certificate.display());
    let cases = [
        ("shop.example.com", "--insecure", format!("shop {client}")),
        ("blog.example.com", "--insecure", format!("blog {client}")),
        ("wiki.example.com", verified.as_str(), "wiki".to_owned()),
        ("other.example.org", "--insecure", "default".to_owned()),
        // curl sends no server name for an address.
        ("192.0.2.1", "--insecure", "default".to_owned()),
    ];
    for (host, trust, expected) in cases {
        let command = format!("curl -sS --noproxy '*' --max-time 5 {trust} --connect-to '::{server}' https://{host}/");
        wait::until_equal(&command, &Ok(expected), || {
            site.lab.try_run(OUTSIDE, &command).map(|text| text.trim().to_owned())
        });
    }
}

fn dns_and_mail_answer(address: IpAddr, client: IpAddr) {
    for transport in ["+notcp", "+tcp"] {
        let answer = wait::until("DNS answers", || {
            dig((address, 53).into(), &["who.example.test", "TXT", transport])
        });
        assert!(answer.contains("ns-1"), "{answer}");
    }
    let mut greeting = String::new();
    let stream = connect_from((address, 587).into(), (client, 0).into()).expect("a connection");
    BufReader::new(stream).read_line(&mut greeting).expect("a greeting");
    assert!(greeting.starts_with("220 mail.example.test"), "{greeting}");
}

fn port_80_redirects(address: IpAddr, client: IpAddr) {
    let ask = |request: &str| {
        let mut stream = connect_from((address, 80).into(), (client, 0).into()).expect("a connection");
        stream.write_all(request.as_bytes()).expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response.to_ascii_lowercase()
    };
    let moved = ask("GET /cart?item=%0d%0ax:1 HTTP/1.1\r\nHost: shop.example.com:80\r\n\r\n");
    assert!(moved.starts_with("http/1.1 308"), "{moved}");
    assert!(
        moved.contains("\r\nlocation: https://shop.example.com/cart?item=%0d%0ax:1\r\n"),
        "{moved}"
    );
    for host in [
        "",
        "Host: a b\r\n",
        "Host: user@example.com\r\n",
        "Host: a/b\r\n",
        "Host: a\r\nHost: b\r\n",
    ] {
        let refused = ask(&format!("GET / HTTP/1.1\r\n{host}\r\n"));
        assert!(refused.starts_with("http/1.1 400"), "{host}: {refused}");
    }
}

fn the_file_is_stable_and_exported_exactly(shell: &dyn Fn(&str) -> String) {
    let before = shell("guideway export");
    let again = shell("guideway apply -f edge.yaml; guideway diff -f edge.yaml --exit-code >&2");
    let is_unchanged_service =
        |line: &str| line.starts_with("exposedservice.guideway.dev/") && line.ends_with(" unchanged");
    assert!(again.lines().all(is_unchanged_service), "{again}");
    let short = shell("guideway export --services | tee short.yaml");
    assert_eq!(short.matches("kind: ExposedService").count(), 9, "{short}");
    assert!(!short.contains("kind: Gateway"), "{short}");
    shell("guideway diff -f short.yaml --prune --all --exit-code; guideway apply -f short.yaml --prune --all");
    assert_eq!(shell("guideway export"), before);
}

fn database_survives_a_power_cut(site: &mut Site, database: &Postgres) {
    site.gather_on(VICTIM);
    let servers = site.addresses.map(|address| SocketAddr::new(address, 5432));
    wait::until("PostgreSQL is forwarded in both families", || {
        let status = site.lab.guideway(1, "describe tcproute postgres")?;
        let is_forwarded =
            |server| database.psql(server, "select host(inet_client_addr())") == Ok(server.ip().to_string());
        servers.into_iter().all(is_forwarded).then_some(()).ok_or(status)
    });
    let mut sessions = servers.map(|server| database.psql_session(server));
    sessions
        .iter_mut()
        .for_each(|session| session.send("begin; create temporary table kept as select 7;"));
    wait::until("both transactions are open and would survive", || {
        let listed = site.lab.guideway(
            1,
            "sessions list --route default/postgres --survives yes --min-bytes 500 --min-age 1s",
        )?;
        (listed.lines().count() == 3).then_some(()).ok_or(listed)
    });
    site.lose_victim();
    for mut session in sessions {
        session.send("select * from kept;");
        assert_eq!(session.finish().as_deref(), Ok("7"));
    }
}

#[test]
fn a_tenant_with_hostnames_cannot_have_the_default_site() {
    let cluster = Cluster::start();
    let cli = CommandLine::new(cluster.kubeconfig());
    let mut policy = manifest::any_endpoint_policy("shop");
    policy["spec"]["hostnames"] = serde_json::json!(["*.shop.example.com"]);
    cluster.api(0).apply_all(&[manifest::namespace("shop"), policy]);
    let (port, server) = (cluster.free_port(), "192.0.2.9:443");
    let expose = |name: &str, hostname: &str| {
        format!("expose {name} -n shop --port {port} --to {server} --check none --sni {hostname}")
    };
    cli.must(&expose("www", "www.shop.example.com"));
    cli.fails(6, &expose("default", "*"), "ExposurePolicy");
}
