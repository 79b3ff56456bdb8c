//! The UDP test harness: ports, listeners, clients and endpoints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{BackendSettings, ClientSettings, Entry, Listener, ListenerService, UdpSettings, Upstream};

use super::recorder::recorded;
use super::{Config, TIMEOUT, TestBed, eventually, plans, with_unused_port};

/// A UDP port, reserved by binding it on another loopback address.
pub(crate) struct UdpPort {
    port: u16,
    _holder: UdpSocket,
}

impl UdpPort {
    pub(crate) fn reserve() -> UdpPort {
        let holder = bind_unused(Ipv4Addr::LOCALHOST.into());
        UdpPort {
            port: holder.local_addr().expect("address").port(),
            _holder: holder,
        }
    }

    /// Differs from the reserving socket's address, which keeps wildcard binds off the port.
    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 2], self.port))
    }

    pub(crate) fn key(&self) -> SocketKey {
        exactly(self.address())
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }
}

/// A port that was free a moment ago, for listeners on every address; the data plane tries again until it has it.
pub(crate) fn free_port(address: IpAddr) -> u16 {
    bind_unused(address).local_addr().expect("address").port()
}

fn bind_unused(address: IpAddr) -> UdpSocket {
    with_unused_port(
        || UdpSocket::bind((address, 0)).expect("bind"),
        |socket| socket.local_addr().expect("address").port(),
    )
}

pub(crate) fn exactly(address: SocketAddr) -> SocketKey {
    SocketKey {
        protocol: Protocol::Udp,
        address: BindAddress::Exactly(address.ip()),
        port: address.port(),
    }
}

/// A listener with settings toward clients and toward endpoints.
pub(crate) fn listener(
    socket: SocketKey,
    shares: Option<&[plans::Share]>,
    client: &ClientSettings,
    udp: &UdpSettings,
) -> Listener {
    let mut listener = plans::listener(socket, shares);
    let ListenerService::Opaque(service) = &mut listener.service else {
        panic!("an opaque listener")
    };
    service.settings = Arc::new(client.clone());
    if let Some(route) = &mut service.route {
        let upstream = Arc::new(Upstream {
            settings: BackendSettings {
                udp: udp.clone(),
                ..BackendSettings::default()
            },
            tls: None,
            check: None,
            passive: None,
        });
        for entry in &mut Arc::make_mut(&mut route.pool).entries {
            if let Entry::Endpoint { upstream: own, .. } = entry {
                *own = Arc::clone(&upstream);
            }
        }
    }
    listener
}

/// A data plane with one UDP listener.
pub(crate) fn bed(config: Config, udp_port: &UdpPort, shares: &[plans::Share], udp: &UdpSettings) -> TestBed {
    let bed = TestBed::start(config);
    let listener = listener(udp_port.key(), Some(shares), &ClientSettings::default(), udp);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    bed
}

/// A client with a deadline on every receive.
pub(crate) fn client() -> UdpSocket {
    client_on(Ipv4Addr::LOCALHOST.into())
}

pub(crate) fn client_on(address: IpAddr) -> UdpSocket {
    let socket = UdpSocket::bind((address, 0)).expect("bind");
    socket.set_read_timeout(Some(TIMEOUT)).expect("timeout");
    socket
}

/// Sends a datagram and returns the reply, which must come from the address that it was sent to.
pub(crate) fn ask(client: &UdpSocket, to: SocketAddr, request: &[u8]) -> Vec<u8> {
    client.send_to(request, to).expect("send");
    let mut answer = vec![0; 70_000];
    let (length, from) = client.recv_from(&mut answer).expect("an answer in time");
    assert_eq!(from, to, "the answer comes from another address");
    answer.truncate(length);
    answer
}

/// Whether a reply arrives within a short timeout. Meant for negative checks; a late reply shows in the next receive.
pub(crate) fn answers(client: &UdpSocket, to: SocketAddr) -> bool {
    client
        .set_read_timeout(Some(Duration::from_millis(50)))
        .expect("timeout");
    client.send_to(b"?", to).expect("send");
    let answered = client.recv_from(&mut [0; 2000]).is_ok();
    client.set_read_timeout(Some(TIMEOUT)).expect("timeout");
    answered
}

/// Sends a datagram, and waits until the listener has counted it as dropped. After [`answers`] alone, a worker that runs late could
/// handle it together with the test's next step. The recorder must be installed before the listener starts.
pub(crate) fn send_dropped(client: &UdpSocket, to: &UdpPort) {
    let dropped = || -> f64 {
        let values = recorded().values(&format!("listener=port-{},", to.port())).into_iter();
        let drops = values.filter(|(name, _)| name.starts_with("datagrams_dropped_total"));
        drops.map(|(_, count)| count).sum()
    };
    let before = dropped();
    assert!(!answers(client, to.address()));
    eventually("the drop to be counted", || {
        (dropped() > before).then_some(()).ok_or(before)
    });
}

/// Receives until it is dropped.
pub(crate) struct Server {
    address: SocketAddr,
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    pub(crate) fn serve(behaviour: impl FnMut(&UdpSocket, &[u8], SocketAddr) + Send + 'static) -> Server {
        Server::serve_on(Ipv4Addr::LOCALHOST.into(), behaviour)
    }

    pub(crate) fn serve_on(
        ip: IpAddr,
        mut behaviour: impl FnMut(&UdpSocket, &[u8], SocketAddr) + Send + 'static,
    ) -> Server {
        let socket = UdpSocket::bind((ip, 0)).expect("bind");
        let address = socket.local_addr().expect("address");
        let stopping = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let stopping = Arc::clone(&stopping);
            move || {
                let mut bytes = vec![0; 70_000];
                loop {
                    let received = socket.recv_from(&mut bytes);
                    if stopping.load(Ordering::Acquire) {
                        return;
                    }
                    // A reply to a closed flow causes an ICMP error on a later receive.
                    if let Ok((length, from)) = received {
                        behaviour(&socket, &bytes[..length], from);
                    }
                }
            }
        });
        Server {
            address,
            stopping,
            thread: Some(thread),
        }
    }

    /// Sends back what it receives.
    pub(crate) fn echo() -> Server {
        Server::serve(echo)
    }

    /// Replies with its own and the sender's address, which identify the endpoint and the flow.
    pub(crate) fn reflecting() -> Server {
        Server::serve(|socket, _, from| {
            let own = socket.local_addr().expect("address");
            socket.send_to(format!("{own} {from}").as_bytes(), from).ok();
        })
    }

    /// Hands what it receives to the test and answers nothing.
    pub(crate) fn silent() -> (Server, Receiver<Vec<u8>>) {
        let (sender, receiver) = sync_channel(4096);
        let server = Server::serve(move |_, bytes, _| {
            sender.send(bytes.to_vec()).ok();
        });
        (server, receiver)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn share(&self) -> plans::Share {
        plans::endpoint(self.address)
    }
}

pub(crate) fn echo(socket: &UdpSocket, bytes: &[u8], from: SocketAddr) {
    socket.send_to(bytes, from).ok();
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        let waker = UdpSocket::bind((self.address.ip(), 0)).expect("waker");
        waker.send_to(&[], self.address).expect("wake");
        if let Some(thread) = self.thread.take() {
            thread.join().expect("server");
        }
    }
}

/// An address that refuses datagrams.
pub(crate) struct ClosedPort(UdpSocket);

impl ClosedPort {
    pub(crate) fn at() -> ClosedPort {
        // Connecting the socket to itself reserves the port and refuses all other senders.
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind");
        socket.connect(socket.local_addr().expect("address")).expect("connect");
        ClosedPort(socket)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().expect("address")
    }
}

/// The reply of a reflecting server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reflection {
    pub(crate) endpoint: SocketAddr,
    pub(crate) source: SocketAddr,
}

pub(crate) fn mirror(client: &UdpSocket, to: SocketAddr) -> Reflection {
    let answer = String::from_utf8(ask(client, to, b"who am I")).expect("text");
    let (endpoint, source) = answer.split_once(' ').expect("two addresses");
    Reflection {
        endpoint: endpoint.parse().expect("endpoint"),
        source: source.parse().expect("source"),
    }
}
