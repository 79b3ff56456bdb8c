//! Probes against real sockets: servers that answer, refuse, hang up and say nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_health::{Config, Prober};
use guideway_model::health::{Check, DnsProbe, Exchange, HttpProbe, Opinion, Probe, Watched};
use guideway_model::resource::{ActiveHealthCheck, ActiveHealthCheckType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

/// Far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(20);

fn watched(endpoint: SocketAddr, probe: Probe) -> Watched {
    Watched {
        endpoint,
        check: Arc::new(Check {
            interval_ms: 50,
            timeout_ms: 500,
            unhealthy_threshold: 2,
            healthy_threshold: 2,
            address: None,
            port: None,
            proxy: None,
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
    })
}

fn says(send: &str, expect: &str) -> Exchange {
    Exchange {
        send: send.as_bytes().to_vec(),
        expect: vec![b"never".to_vec(), expect.as_bytes().to_vec()],
    }
}

/// A server that does with each connection what `serve` does.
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
    let mut heard = [0; 6];
    if stream.write_all(b"hello\r\n").await.is_ok() && stream.read_exact(&mut heard).await.is_ok() {
        stream.write_all(b"+PO").await.ok();
        stream.write_all(b"NG\r\n").await.ok();
        until_it_ends(&mut stream).await;
    }
}

async fn answers_http(mut stream: TcpStream) {
    let mut heard = Vec::new();
    let mut piece = [0; 512];
    while let Ok(read @ 1..) = stream.read(&mut piece).await {
        heard.extend_from_slice(&piece[..read]);
        if heard.ends_with(b"\r\n\r\n") {
            break;
        }
    }
    let heard = String::from_utf8_lossy(&heard);
    let answer = if heard.starts_with("GET /primary HTTP/1.1\r\nHost: 127.0.0.1:") {
        "HTTP/1.1 200 OK\r\nContent-Length: 20\r\n\r\n{\"role\": \"primary\"}\n"
    } else {
        "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"
    };
    stream.write_all(answer.as_bytes()).await.ok();
    until_it_ends(&mut stream).await;
}

/// A server that closes before it has read everything would reset the connection.
async fn until_it_ends(stream: &mut TcpStream) {
    stream.read_to_end(&mut Vec::new()).await.ok();
}

/// A port that nobody listens on; the socket keeps others away from it.
fn refusing() -> (SocketAddr, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    (socket.local_addr().expect("its address"), socket)
}

/// Waits until this node knows what it finds of each, and gives it.
async fn opinions(targets: &[Watched]) -> Vec<Opinion> {
    let prober = Prober::new(Config::default());
    let mut changes = prober.changes();
    prober.set_targets(targets);
    let known = async {
        loop {
            let found: Option<Vec<Opinion>> = targets.iter().map(|target| prober.opinion(target)).collect();
            if let Some(found) = found {
                return found;
            }
            changes.changed().await.expect("the prober lives");
        }
    };
    tokio::select! {
        () = prober.run() => panic!("it ends by itself"),
        found = tokio::time::timeout(PATIENCE, known) => found.expect("it finds out in time"),
    }
}

#[tokio::test]
async fn who_accepts_is_up_for_a_connect_and_only_who_answers_for_an_exchange() {
    let (refuses, _held) = refusing();
    let ping = || Probe::Tcp(vec![says("", "hello"), says("PING\r\n", "+PONG")]);
    let (frozen, closing, good) = (server(hangs).await, server(hangs_up).await, server(answers_ping).await);
    let targets = [
        watched(good, connects()),
        watched(frozen, connects()),
        watched(refuses, connects()),
        watched(good, ping()),
        watched(frozen, ping()),
        watched(closing, ping()),
        watched(refuses, ping()),
        watched(good, Probe::Tcp(vec![says("PING\r\n", "+PANG")])),
    ];
    let found = opinions(&targets).await;
    let up: Vec<bool> = found.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, true, false, true, false, false, false, false], "{found:#?}");
    for (place, word) in [(2, "refused"), (4, "within 500 ms"), (6, "refused")] {
        assert!(found[place].reason.contains(word), "{:?}", found[place]);
    }
}

#[tokio::test]
async fn http_is_up_by_status_and_body() {
    let (good, silent) = (server(answers_http).await, server(answers_ping).await);
    let targets = [
        watched(good, http("/primary", &[200], "")),
        watched(good, http("/primary", &[200], "\"primary\"")),
        watched(good, http("/primary", &[200], "\"replica\"")),
        watched(good, http("/replica", &[200], "")),
        watched(good, http("/replica", &[200, 503], "")),
        watched(silent, http("/primary", &[200], "")),
    ];
    let found = opinions(&targets).await;
    let up: Vec<bool> = found.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, true, false, false, true, false], "{found:#?}");
    assert!(found[3].reason.contains("503"), "{:?}", found[3]);
}

#[tokio::test]
async fn datagrams_and_name_servers_are_asked_too() {
    let server = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("its address");
    tokio::spawn(async move {
        let mut heard = [0; 512];
        while let Ok((read, client)) = server.recv_from(&mut heard).await {
            let question = &heard[..read];
            let mut answer = question.to_vec();
            if question != b"ping" {
                // An answer by authority; of a name that begins with 'f', that the server failed.
                answer[2] = 0x84;
                answer[3] = if question.get(13) == Some(&b'f') { 2 } else { 3 };
            }
            server.send_to(&answer, client).await.ok();
        }
    });
    // Bound, and never read.
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let gone = silent.local_addr().expect("its address");
    let dns = |name: &str| Probe::Dns(DnsProbe { name: name.to_owned() });
    let targets = [
        watched(address, Probe::Udp(says("ping", "in"))),
        watched(address, Probe::Udp(says("ping", "pong"))),
        watched(gone, Probe::Udp(says("ping", "in"))),
        watched(address, dns("zone.test")),
        watched(address, dns("failing.test")),
        watched(gone, dns("zone.test")),
    ];
    let found = opinions(&targets).await;
    let up: Vec<bool> = found.iter().map(|opinion| opinion.up).collect();
    assert_eq!(up, [true, false, false, true, false, false], "{found:#?}");
    assert!(found[4].reason.contains("RCODE 2"), "{:?}", found[4]);
}

#[tokio::test]
async fn a_probe_goes_where_the_check_says() {
    let good = server(hangs).await;
    let (refuses, _held) = refusing();
    let mut elsewhere = watched(refuses, connects());
    Arc::make_mut(&mut elsewhere.check).port = Some(good.port());
    let mut nowhere = watched(good, connects());
    Arc::make_mut(&mut nowhere.check).port = Some(refuses.port());
    let found = opinions(&[elsewhere, nowhere]).await;
    assert_eq!(
        found.iter().map(|opinion| opinion.up).collect::<Vec<_>>(),
        [true, false]
    );
}

/// Nobody accepts here, so a probe that made a connection would leave it in the queue. The kernel completes a handshake by itself after
/// 200 ms, which one probe in a few may meet on a busy machine.
#[tokio::test]
async fn a_probe_that_only_connects_leaves_nothing_to_accept() {
    let servers = [(); 5].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
    for server in &servers {
        server.set_nonblocking(true).expect("a socket");
        let found = opinions(&[watched(server.local_addr().expect("its address"), connects())]).await;
        assert!(found[0].up);
    }
    assert!(servers.iter().any(|server| server.accept().is_err()));
}

#[tokio::test]
async fn who_comes_back_is_up_again() {
    let (address, held) = refusing();
    let target = watched(address, connects());
    let prober = Prober::new(Config::default());
    let mut changes = prober.changes();
    prober.set_targets([&target]);
    let mut held = Some(held);
    let story = async {
        let mut listening = None;
        loop {
            match prober.opinion(&target) {
                Some(Opinion { up: false, .. }) => {
                    if let Some(socket) = held.take() {
                        listening = Some(socket.listen(16).expect("it listens"));
                    }
                }
                Some(Opinion { up: true, .. }) => {
                    assert!(prober.down().is_empty() && prober.last(&target).is_some());
                    assert!(listening.is_some(), "it was down first");
                    return;
                }
                None => {}
            }
            changes.changed().await.expect("the prober lives");
        }
    };
    tokio::select! {
        () = prober.run() => panic!("it ends by itself"),
        done = tokio::time::timeout(PATIENCE, story) => done.expect("it is seen in time"),
    }
}

async fn greets_in_two_lines(mut stream: TcpStream) {
    let mut heard = [0; 6];
    if stream.write_all(b"220-a.test\r\n").await.is_ok()
        // Who speaks before the greeting is over is no mail client.
        && !matches!(tokio::time::timeout(Duration::from_millis(50), stream.read_exact(&mut heard)).await, Ok(Ok(_)))
        && stream.write_all(b"220 ready\r\n").await.is_ok()
        && stream.read_exact(&mut heard).await.is_ok()
        && heard == *b"QUIT\r\n"
    {
        stream.write_all(b"221 bye\r\n").await.ok();
        until_it_ends(&mut stream).await;
    }
}

#[tokio::test]
async fn a_mail_server_is_heard_out_before_it_is_answered() {
    let active = ActiveHealthCheck {
        check_type: ActiveHealthCheckType::SMTP,
        ..ActiveHealthCheck::default()
    };
    let probe = active.settings().probe;
    let found = opinions(&[watched(server(greets_in_two_lines).await, probe)]).await;
    assert!(found[0].up, "{found:?}");
}
