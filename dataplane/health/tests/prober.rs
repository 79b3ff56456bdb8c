//! Probes against real servers that respond, refuse, close or hang.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_health::{Config, Prober};
use guideway_plan::health::{Check, CheckTarget, DnsProbe, Exchange, HttpProbe, LocalHealth, Probe};
use guideway_resources::resource::{ActiveHealthCheck, ActiveHealthCheckType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

/// Reached only if the test fails.
const TIMEOUT: Duration = Duration::from_secs(20);

fn watched(endpoint: SocketAddr, probe: Probe) -> CheckTarget {
    CheckTarget {
        endpoint,
        check: Arc::new(Check {
            interval_ms: 50,
            timeout_ms: 500,
            unhealthy_threshold: 2,
            healthy_threshold: 2,
            address: None,
            port: None,
            proxy: None,
            options: Default::default(),
            probe,
        }),
    }
}

fn connects() -> Probe {
    Probe::Tcp(Vec::new())
}

fn http(path: &str, statuses: &[u16], body: &str) -> Probe {
    Probe::Http(HttpProbe {
        method: "GET".to_owned(),
        path: path.to_owned(),
        hostname: None,
        statuses: statuses.to_vec(),
        body: body.as_bytes().to_vec(),
        ..HttpProbe::default()
    })
}

fn step(send: &str, expect: &str) -> Exchange {
    Exchange {
        send: send.as_bytes().to_vec(),
        expect: vec![b"never".to_vec(), expect.as_bytes().to_vec()],
    }
}

/// Starts a server that runs `serve` for each connection.
async fn server<F: Future<Output = ()> + Send + 'static>(serve: fn(TcpStream) -> F) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    address
}

async fn hangs(stream: TcpStream) {
    std::future::pending::<()>().await;
    drop(stream);
}

async fn hangs_up(stream: TcpStream) {
    drop(stream);
}

async fn answers_ping(mut stream: TcpStream) {
    let mut received = [0; 6];
    if stream.write_all(b"hello\r\n").await.is_ok() && stream.read_exact(&mut received).await.is_ok() {
        stream.write_all(b"+PO").await.ok();
        stream.write_all(b"NG\r\n").await.ok();
        read_to_eof(&mut stream).await;
    }
}

async fn answers_http(mut stream: TcpStream) {
    let mut received = Vec::new();
    let mut piece = [0; 512];
    while let Ok(read @ 1..) = stream.read(&mut piece).await {
        received.extend_from_slice(&piece[..read]);
        if received.ends_with(b"\r\n\r\n") {
            break;
        }
    }
    let received = String::from_utf8_lossy(&received);
    let response = if received.starts_with("GET /primary HTTP/1.1\r\nHost: 127.0.0.1:") {
        "HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{\"role\": \"primary\"}\n"
    } else {
        "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
    };
    stream.write_all(response.as_bytes()).await.ok();
    read_to_eof(&mut stream).await;
}

/// A server that closes before it has read everything would reset the connection.
async fn read_to_eof(stream: &mut TcpStream) {
    stream.read_to_end(&mut Vec::new()).await.ok();
}

/// A bound port that refuses connections. The socket reserves it.
fn refusing() -> (SocketAddr, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    (socket.local_addr().expect("its address"), socket)
}

/// Waits for each target's local health status.
async fn opinions(targets: &[CheckTarget]) -> Vec<LocalHealth> {
    let prober = Prober::new(Config::default());
    let mut changes = prober.changes();
    prober.set_targets(targets);
    let known = async {
        loop {
            let result: Option<Vec<LocalHealth>> = targets.iter().map(|target| prober.local_health(target)).collect();
            if let Some(result) = result {
                return result;
            }
            changes.changed().await.expect("the prober is running");
        }
    };
    tokio::select! {
        () = prober.run() => panic!("the prober stopped"),
        result = tokio::time::timeout(TIMEOUT, known) => result.expect("a status before the timeout"),
    }
}

#[tokio::test]
async fn tcp_connect_and_send_expect_checks() {
    let (refuses, _held) = refusing();
    let ping = || Probe::Tcp(vec![step("", "hello"), step("PING\r\n", "+PONG")]);
    let (frozen, closing, good) = (server(hangs).await, server(hangs_up).await, server(answers_ping).await);
    let targets = [
        watched(good, connects()),
        watched(frozen, connects()),
        watched(refuses, connects()),
        watched(good, ping()),
        watched(frozen, ping()),
        watched(closing, ping()),
        watched(refuses, ping()),
        watched(good, Probe::Tcp(vec![step("PING\r\n", "+PANG")])),
    ];
    let result = opinions(&targets).await;
    let up: Vec<bool> = result.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, true, false, true, false, false, false, false], "{result:#?}");
    for (index, word) in [(2, "refused"), (4, "within 500 ms"), (6, "refused")] {
        assert!(result[index].reason.contains(word), "{:?}", result[index]);
    }
}

#[tokio::test]
async fn http_check_matches_status_and_body() {
    let (good, silent) = (server(answers_http).await, server(answers_ping).await);
    let targets = [
        watched(good, http("/primary", &[200], "")),
        watched(good, http("/primary", &[200], "\"primary\"")),
        watched(good, http("/primary", &[200], "\"replica\"")),
        watched(good, http("/replica", &[200], "")),
        watched(good, http("/replica", &[200, 503], "")),
        watched(silent, http("/primary", &[200], "")),
    ];
    let result = opinions(&targets).await;
    let up: Vec<bool> = result.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, true, false, false, true, false], "{result:#?}");
    assert!(result[3].reason.contains("503"), "{:?}", result[3]);
}

#[tokio::test]
async fn http_check_compares_the_digest() {
    let good = server(answers_http).await;
    let digest = "918654a7e8aa13684f1353345aa38d11";
    let targets = [digest, &digest.replace('9', "0")].map(|expected| {
        let mut probe = http("/primary", &[200], "");
        if let Probe::Http(http) = &mut probe {
            http.md5 = Some(expected.to_owned());
        }
        watched(good, probe)
    });
    let result = opinions(&targets).await;
    assert!(result[0].up && !result[1].up, "{result:#?}");
    assert!(result[1].reason.contains(digest), "{:?}", result[1]);
}

#[tokio::test]
async fn udp_and_dns_checks() {
    let server = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("its address");
    tokio::spawn(async move {
        let mut received = [0; 512];
        while let Ok((read, client)) = server.recv_from(&mut received).await {
            let query = &received[..read];
            let mut response = query.to_vec();
            if query != b"ping" {
                // An authoritative response: SERVFAIL if the name starts with 'f', otherwise NXDOMAIN.
                response[2] = 0x84;
                response[3] = if query.get(13) == Some(&b'f') { 2 } else { 3 };
            }
            server.send_to(&response, client).await.ok();
        }
    });
    // Bound, and never read.
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let gone = silent.local_addr().expect("its address");
    let dns = |name: &str| Probe::Dns(DnsProbe { name: name.to_owned() });
    let targets = [
        watched(address, Probe::Udp(step("ping", "in"))),
        watched(address, Probe::Udp(step("ping", "pong"))),
        watched(gone, Probe::Udp(step("ping", "in"))),
        watched(address, dns("zone.test")),
        watched(address, dns("failing.test")),
        watched(gone, dns("zone.test")),
    ];
    let result = opinions(&targets).await;
    let up: Vec<bool> = result.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, false, false, true, false, false], "{result:#?}");
    assert!(result[4].reason.contains("RCODE 2"), "{:?}", result[4]);
}

#[tokio::test]
async fn check_port_overrides_endpoint_port() {
    let good = server(hangs).await;
    let (refuses, _held) = refusing();
    let mut elsewhere = watched(refuses, connects());
    Arc::make_mut(&mut elsewhere.check).port = Some(good.port());
    let mut nowhere = watched(good, connects());
    Arc::make_mut(&mut nowhere.check).port = Some(refuses.port());
    let result = opinions(&[elsewhere, nowhere]).await;
    assert_eq!(
        result.iter().map(|opinion| opinion.up).collect::<Vec<_>>(),
        [true, false]
    );
}

/// The servers never accept, so a completed connection would stay in the backlog. On a busy machine, some probes may
/// exceed the 200 ms after which the kernel completes the handshake anyway.
#[tokio::test]
async fn connect_probe_leaves_backlog_empty() {
    let servers = [(); 5].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
    for server in &servers {
        server.set_nonblocking(true).expect("a socket");
        let result = opinions(&[watched(server.local_addr().expect("its address"), connects())]).await;
        assert!(result[0].up);
    }
    assert!(servers.iter().any(|server| server.accept().is_err()));
}

#[tokio::test]
async fn recovered_endpoint_is_up_again() {
    let (address, held) = refusing();
    let target = watched(address, connects());
    let prober = Prober::new(Config::default());
    let mut changes = prober.changes();
    prober.set_targets([&target]);
    let mut held = Some(held);
    let scenario = async {
        let mut listening = None;
        loop {
            match prober.local_health(&target) {
                Some(LocalHealth { up: false, .. }) => {
                    if let Some(socket) = held.take() {
                        listening = Some(socket.listen(16).expect("it listens"));
                    }
                }
                Some(LocalHealth { up: true, .. }) => {
                    assert!(prober.down().is_empty() && prober.last(&target).is_some());
                    assert!(listening.is_some(), "it was down first");
                    return;
                }
                None => {}
            }
            changes.changed().await.expect("the prober is running");
        }
    };
    tokio::select! {
        () = prober.run() => panic!("the prober stopped"),
        done = tokio::time::timeout(TIMEOUT, scenario) => done.expect("recovery before the timeout"),
    }
}

async fn greets_in_two_lines(mut stream: TcpStream) {
    let mut received = [0; 6];
    if stream.write_all(b"220-a.test\r\n").await.is_ok()
        // An SMTP client must wait for the end of the greeting.
        && !matches!(tokio::time::timeout(Duration::from_millis(50), stream.read_exact(&mut received)).await, Ok(Ok(_)))
        && stream.write_all(b"220 ready\r\n").await.is_ok()
        && stream.read_exact(&mut received).await.is_ok()
        && received == *b"QUIT\r\n"
    {
        stream.write_all(b"221 bye\r\n").await.ok();
        read_to_eof(&mut stream).await;
    }
}

#[tokio::test]
async fn smtp_check_waits_for_full_greeting() {
    let active = ActiveHealthCheck {
        check_type: ActiveHealthCheckType::SMTP,
        ..ActiveHealthCheck::default()
    };
    let probe = active.settings().probe;
    let result = opinions(&[watched(server(greets_in_two_lines).await, probe)]).await;
    assert!(result[0].up, "{result:?}");
}

#[tokio::test]
async fn removing_a_target_closes_its_probe() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut target = watched(
        listener.local_addr().expect("its address"),
        Probe::Tcp(vec![step("", "hello")]),
    );
    Arc::make_mut(&mut target.check).timeout_ms = 3_600_000;
    let prober = Prober::new(Config::default());
    prober.set_targets([&target]);
    let closed = async {
        let (mut stream, _) = listener.accept().await.expect("a probe");
        prober.set_targets([]);
        stream.read(&mut [0]).await.unwrap_or(0)
    };
    tokio::select! {
        () = prober.run() => unreachable!("it runs until it is dropped"),
        read = tokio::time::timeout(TIMEOUT, closed) => assert_eq!(read, Ok(0)),
    }
}
