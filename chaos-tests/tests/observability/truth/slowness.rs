//! A slow server, a lossy link and a far client are told apart.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::routed::{FAR, Link};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::listen;
use serde_json::{Value, json};

use super::{OWN, curl, https_server, logged, route_in, serve, stats};

const DELAY: Duration = Duration::from_millis(900);

/// Three addresses of one box: the fast endpoint, the slow one, and the one that loses every third segment with data.
fn endpoints(site: &Site) -> [IpAddr; 3] {
    let all @ [_, slow, lossy] = [ENDPOINTS[0], 70, 71].map(|last| site.lab.v4(last));
    site.lab.must(
        ENDPOINTS[0],
        &format!(
            "ip address replace {slow}/24 dev eth0; ip address replace {lossy}/24 dev eth0
             nft 'add table inet lossy; add chain inet lossy input {{ type filter hook input priority 0; }}; \
             add rule inet lossy input ip daddr {lossy} tcp flags psh numgen random mod 3 0 drop'"
        ),
    );
    all
}

fn routes(site: &Site, port: u16, endpoints: [IpAddr; 3]) -> [Route; 2] {
    [Mode::Proxy, Mode::Nat].map(|mode| {
        let mut route = route_in(site, mode);
        (route.endpoint_port, route.endpoints) = (Some(port), endpoints.map(|address| (address, 1)).into());
        route.policy = json!({"loadBalancer": {"type": "RoundRobin"}});
        serve(site, &route);
        route
    })
}

/// Runs `work` on each route until its statistics tell the endpoints apart.
fn assert_told_apart(site: &Site, routes: &[Route; 2], work: impl Fn(&Route) + Sync) {
    let check = |route: &Route| {
        let totals = route.endpoints.iter().map(|(address, _)| {
            let endpoint = SocketAddr::new(*address, route.endpoint_port.expect("a port"));
            Ok(stats(site, route, Some(endpoint), "")?["total"].clone())
        });
        let totals: Vec<Value> = totals.collect::<Result<_, String>>()?;
        let is_slow = |total: &Value| {
            total["responseTime"]["p90Microseconds"]
                .as_f64()
                .map(|micros| micros / 1e6 >= DELAY.as_secs_f64())
        };
        let lost = |total: &Value| total["endpointRetransmits"].as_u64().expect("a count");
        let [fast, slow, lossy] = &totals[..] else {
            unreachable!("three endpoints")
        };
        let is_clear = (is_slow(fast), is_slow(slow)) == (Some(false), Some(true))
            && lost(lossy) > lost(fast).max(lost(slow)) + 1
            && slow["endpointRtt"]["p50Microseconds"]
                .as_u64()
                .is_some_and(|micros| micros < 100_000);
        is_clear.then_some(()).ok_or_else(|| format!("{totals:?}"))
    };
    std::thread::scope(|scope| {
        for route in routes {
            scope.spawn(|| {
                wait::until(&format!("the endpoints of {} differ", route.name), || {
                    work(route);
                    check(route)
                });
            });
        }
    });
}

pub(crate) fn with_https(site: &mut Site) {
    site.routed_clients();
    let (endpoints @ [_, slow, _], port, application) = (endpoints(site), site.ports(), site.ports());
    let listener = site
        .lab
        .inside(ENDPOINTS[0], || TcpListener::bind((Ipv4Addr::LOCALHOST, application)));
    let _application = listen::Tcp::start(listener.expect("a free port"), |mut stream, _| {
        let (_request, began) = (stream.read(&mut [0; 4096])?, Instant::now());
        while began.elapsed() < DELAY {
            wait::pause();
        }
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok")?;
        stream.shutdown(std::net::Shutdown::Write)?;
        stream.read_to_end(&mut Vec::new()).map(drop)
    });
    let directives = format!(
        "location / {{ if ($server_addr = {slow}) {{ proxy_pass http://127.0.0.1:{application}; break; }} return 200 ok; }}"
    );
    let _nginx = https_server(site, port, &directives);
    let routes = routes(site, port, endpoints);
    assert_told_apart(site, &routes, |route| {
        drop(site.lab.try_run(OUTSIDE, &curl(route.target(IPV4), 3)))
    });

    let far = site.client(Link::Far);
    for route in &routes {
        site.lab.must(far.number, &curl(route.target(IPV4), 2));
        let least_rtt = |client: IpAddr| {
            wait::until(&format!("the round-trip time of {client} is logged"), || {
                let lines = logged(site, route);
                let own = lines.iter().filter(|line| {
                    line["client"]
                        .as_str()
                        .is_some_and(|text| text.starts_with(&format!("{client}:")))
                });
                own.filter_map(|line| line["client_rtt_us"].as_u64())
                    .min()
                    .map(Duration::from_micros)
                    .ok_or_else(|| format!("{lines:?}"))
            })
        };
        assert!(least_rtt(far.addresses[IPV4]) >= FAR * 9 / 10 && least_rtt(site.lab.v4(OUTSIDE)) < FAR / 2);
        let labels = [
            ("route", &*format!("default/{}", route.name)),
            ("endpoint", &*format!("{slow}:{port}")),
        ];
        site.wait_sample(
            &NODES,
            "guideway_dataplane_response_time_seconds_sum",
            &labels,
            DELAY.as_secs_f64() * 0.9,
        );
    }
    assert_table_shows(site, &routes[1], slow);
}

fn assert_table_shows(site: &Site, route: &Route, slow: IpAddr) {
    let table = site
        .lab
        .guideway(1, &format!("stats -o wide --route {}", route.name))
        .expect("a table");
    let column = table
        .lines()
        .find(|line| line.starts_with("NAME"))
        .expect("a header")
        .split_whitespace()
        .rev()
        .position(|name| name == "RESPONSE");
    let row = table
        .lines()
        .find(|line| line.contains(&slow.to_string()))
        .expect("the slow endpoint");
    let response = row
        .split_whitespace()
        .rev()
        .nth(column.expect("the column"))
        .and_then(|cell| cell.strip_suffix("ms")?.parse::<f64>().ok());
    assert!(response >= Some(900.0), "{table}");
}

/// The connections stay open, as those of a pool do.
pub(crate) fn with_postgresql(site: &mut Site) {
    site.routed_clients();
    let (endpoints @ [_, slow, _], port) = (endpoints(site), site.ports());
    let server = site.lab.inside(ENDPOINTS[0], || {
        Postgres::start_inside(Vec::new(), Ipv4Addr::UNSPECIFIED, port)
    });
    let routes = routes(site, port, endpoints);
    let script = site.lab.boxes().folder(OUTSIDE).join("slow.sql");
    let query = format!("select pg_sleep(case when inet_server_addr() = '{slow}' then 0.9 else 0.02 end);");
    std::fs::write(&script, query).expect("a script");
    let _clients = routes.each_ref().map(|route| {
        wait::until("the route serves", || server.psql(route.target(IPV4), "select 1"));
        server.start_pgbench(
            route.target(IPV4),
            &[
                "--no-vacuum",
                // With one turn of the round robin, another connection in between leaves an endpoint without a client.
                "--client=6",
                "--time=300",
                &format!("--file={}", script.display()),
            ],
        )
    });
    assert_told_apart(site, &routes, |_| ());
    for route in &routes {
        let sessions = site.lab.api(1).list(&format!("{OWN}/sessions"), 500).expect("sessions");
        let is_slow = |session: &&Value| {
            session["spec"]["listener"]["name"] == route.name && session["spec"]["endpoint"] == format!("{slow}:{port}")
        };
        let name = sessions.iter().find(is_slow).expect("a session")["metadata"]["name"]
            .as_str()
            .expect("a name");
        let session = site
            .lab
            .api(1)
            .get(&format!("{OWN}/namespaces/default/sessions/{name}"))
            .expect("a session")
            .json();
        let figures = &session["status"]["performance"];
        assert!(
            figures["responseMicroseconds"].as_u64() >= Some(850_000) && figures["clientRttMicroseconds"].is_u64(),
            "{session}"
        );
    }
    assert_far_client_shows(site, &server, &routes, &format!("--file={}", script.display()));
}

fn assert_far_client_shows(site: &Site, server: &Postgres, routes: &[Route; 2], script: &str) {
    let far = site.client(Link::Far);
    for route in routes {
        let _client = site.lab.inside(far.number, || {
            server.start_pgbench(route.target(IPV4), &["--no-vacuum", "--time=300", script])
        });
        wait::until("only the far client's round-trip time is long", || {
            let mut is_far_listed = false;
            for session in site.lab.api(1).list(&format!("{OWN}/sessions"), 500)? {
                let client: SocketAddr = session["spec"]["client"]
                    .as_str()
                    .expect("a value")
                    .parse()
                    .expect("a value");
                let name = session["metadata"]["name"].as_str().expect("a value");
                let path = format!("{OWN}/namespaces/default/sessions/{name}");
                let detail = site.lab.api(1).get(&path).map_err(|error| error.to_string())?.json();
                let rtt = detail["status"]["performance"]["clientRttMicroseconds"].as_u64();
                let is_far = client.ip() == far.addresses[IPV4];
                if rtt.is_none_or(|rtt| (Duration::from_micros(rtt) >= FAR * 9 / 10) != is_far) {
                    return Err(detail.to_string());
                }
                is_far_listed |= is_far && session["spec"]["listener"]["name"] == route.name;
            }
            is_far_listed.then_some(()).ok_or_else(|| "no far client".to_owned())
        });
    }
}
