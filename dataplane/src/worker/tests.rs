use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
use guideway_plan::Plan;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{
    EndpointPhase, Entry, Listener, ListenerName, ListenerService, OpaqueListener, Pool, PoolId, Route,
};
use guideway_plan::values::Uid;

use super::*;
use crate::config::Config;
use crate::core::plan_change::PlanChange;
use crate::io::sockets::tuning::Tuning;
use crate::io::sockets::{self, Listen};
use crate::state::accepted::Accepted;

const SEED: Seed = Seed([9; 16]);

fn listener(socket: SocketKey, endpoint: SocketAddr) -> Listener {
    let weighted = Weighted {
        target: Target::Endpoint(endpoint),
        weight: 1,
    };
    let id = PoolId {
        route: Uid::default(),
        rule: 0,
    };
    let table = Arc::new(Table::build(TableSize::DEFAULT, SEED, &[weighted]).expect("table"));
    let entry = Entry::Endpoint {
        address: endpoint,
        origin: String::new(),
        upstream: Arc::default(),
        standing: EndpointPhase::Ready,
    };
    let pool = Pool::new(id, table, vec![entry]);
    Listener {
        socket,
        service: ListenerService::Opaque(OpaqueListener {
            name: ListenerName {
                namespace: "default".into(),
                gateway: "edge".into(),
                listener: "tcp".into(),
            },
            settings: Arc::default(),
            route: Some(Route {
                namespace: "default".into(),
                name: "route".into(),
                pool: Arc::new(pool),
            }),
        }),
    }
}

/// An unstarted worker, with queued commands for a plan of one listener and one endpoint.
fn prepared_worker() -> (Arc<Shared>, Arc<Plan>, SocketAddr, TcpListener) {
    let endpoint = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind");
    let socket = sockets::listen(
        Listen {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            freebind: false,
            backlog: 128,
        },
        Tuning::default(),
    );
    let socket = socket.expect("listen");
    let address = sockets::local_address(&socket);
    let key = SocketKey {
        protocol: Protocol::Tcp,
        address: BindAddress::Exactly(address.ip()),
        port: address.port(),
    };
    let shared = Arc::new(crate::control::plane::share(Config::default()).expect("shared"));
    shared.size();
    let first = Plan::new(1, SEED, vec![listener(key, endpoint.local_addr().expect("address"))]);
    let first = Arc::new(first);
    shared.workers[0].send(WorkerCommand::Plan(Arc::new(PlanChange::between(
        None,
        Arc::clone(&first),
    ))));
    shared.workers[0].send(WorkerCommand::Listen(key, vec![socket]));
    (shared, first, address, endpoint)
}

/// The removal is queued before the worker starts, so all clients are still in the accept queue when the listener
/// closes.
#[test]
fn removed_listener_serves_its_accept_queue() {
    const CLIENTS: usize = 20;
    let (shared, first, address, endpoint) = prepared_worker();
    let second = PlanChange::between(Some(&first), Arc::new(Plan::new(2, SEED, Vec::new())));
    let clients: Vec<TcpStream> = (0..CLIENTS)
        .map(|_| TcpStream::connect(address).expect("connect"))
        .collect();
    shared.workers[0].send(WorkerCommand::Plan(Arc::new(second)));
    let worker = spawn(&shared, 0).expect("thread");
    for _ in 0..CLIENTS {
        endpoint.accept().expect("accept").0.write_all(b"!").expect("write");
    }
    for mut client in clients {
        client.set_read_timeout(Some(Duration::from_secs(30))).expect("timeout");
        client.read_exact(&mut [0]).expect("the endpoint's reply");
    }
    assert!(TcpStream::connect(address).is_err(), "the listener is gone");
    shared.workers[0].send(WorkerCommand::Finish);
    worker.join().expect("thread");
}

/// Starts three accept batches in one round, which exceeds the ring's connect slots.
#[test]
fn full_ring_falls_back_to_connect_syscall() {
    let (shared, plan, _, endpoint) = prepared_worker();
    rustix::net::listen(&endpoint, 1024).expect("a longer queue");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind");
    let pair = |number: u8| {
        let mut client = TcpStream::connect(listener.local_addr().expect("address")).expect("connect");
        client.write_all(&[number]).expect("write");
        let (socket, address) = listener.accept().expect("accept");
        socket.set_nonblocking(true).expect("O_NONBLOCK");
        (client, (OwnedFd::from(socket), address))
    };
    let (_clients, accepted): (Vec<_>, Vec<_>) = (0..192).map(pair).unzip();
    let worker_shared = Arc::clone(&shared);
    let worker = std::thread::spawn(move || {
        let epoll = epoll::create(CreateFlags::CLOEXEC).expect("epoll");
        let alarm = Alarm::new(&epoll).expect("alarm");
        let service = crate::listener::service::Service::of(&plan, plan.listeners[0].socket, None, &worker_shared)
            .expect("a service");
        let mut thread = Worker::new(worker_shared, 0, Arc::new(epoll), alarm);
        assert!(thread.ring.is_some(), "the kernel has io_uring");
        thread.sessions.in_burst(|sessions| {
            for (socket, client) in accepted {
                assert_eq!(sessions.shared.reserve_session(), crate::state::Admission::Granted);
                let (listener, permit) = (plan.listeners[0].socket, None);
                sessions.accept(
                    &service,
                    Accepted {
                        listener,
                        socket,
                        client,
                        permit,
                    },
                );
            }
        });
        thread.run();
    });
    rustix::net::sockopt::set_socket_timeout(
        &endpoint,
        rustix::net::sockopt::Timeout::Recv,
        Some(Duration::from_secs(30)),
    )
    .expect("timeout");
    let mut heard = [0; 192];
    for number in heard.chunks_mut(1) {
        endpoint
            .accept()
            .expect("accept")
            .0
            .read_exact(number)
            .expect("its first byte");
    }
    heard.sort_unstable();
    assert!(heard.into_iter().eq(0..192));
    shared.workers[0].send(WorkerCommand::Finish);
    worker.join().expect("thread");
}

#[test]
fn change_touches_the_sockets_whose_listeners_differ() {
    let endpoint = SocketAddr::from((Ipv4Addr::LOCALHOST, 9));
    let keys = [1, 2, 3].map(|port| SocketKey {
        protocol: Protocol::Tcp,
        address: BindAddress::NodeDefault,
        port,
    });
    let before = Plan::new(1, SEED, keys.map(|key| listener(key, endpoint)).into());
    // One stays, one has another pool, one is gone.
    let after = vec![Listener::clone(&before.listeners[0]), listener(keys[1], endpoint)];
    for (seed, touched) in [(SEED, [false, true, true]), (Seed([1; 16]), [true; 3])] {
        let change = PlanChange::between(Some(&before), Arc::new(Plan::new(2, seed, after.clone())));
        assert_eq!(keys.map(|key| change.touches(key)), touched);
    }
}

/// With the kernel's delayed ACK, the endpoint would measure an RTT of 200 ms for every handshake. A busy machine can
/// delay some as much, so one fast handshake is enough.
#[test]
fn silent_client_does_not_delay_handshake_ack() {
    let (shared, _, address, endpoint) = prepared_worker();
    let worker = spawn(&shared, 0).expect("thread");
    let was_acknowledged = (0..200).any(|_| {
        let _client = TcpStream::connect(address).expect("it listens");
        let server = OwnedFd::from(endpoint.accept().expect("accept").0);
        sockets::tcp_info::tcp_stats(&server).expect("TCP_INFO").rtt_us < 150_000
    });
    shared.workers[0].send(WorkerCommand::Finish);
    worker.join().expect("the thread ends");
    assert!(was_acknowledged);
}

#[test]
fn silent_connections_of_one_namespace_do_not_hide_the_acme_validation_of_another() {
    struct Responder(std::sync::Mutex<Vec<OwnedFd>>);
    impl crate::AcmeResponder for Responder {
        fn take(&self, socket: OwnedFd) {
            self.0.lock().expect("sockets").push(socket);
        }
    }
    let (shared, plan, _, _endpoint) = prepared_worker();
    let responder = Arc::new(Responder(std::sync::Mutex::default()));
    let request = crate::core::acme::ValidationRequest::Http("token".into());
    shared.acme.store(Some(Arc::new(crate::AcmeChallenges {
        requests: [(80, [request].into())].into(),
        responder: Arc::<Responder>::clone(&responder),
    })));
    let epoll = epoll::create(CreateFlags::CLOEXEC).expect("epoll");
    let alarm = Alarm::new(&epoll).expect("alarm");
    let mut worker = Worker::new(Arc::clone(&shared), 0, Arc::new(epoll), alarm);
    let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind");
    let mut connect = |namespace: &str| {
        let mut listener = Listener::clone(&plan.listeners[0]);
        listener.service.routes_mut()[0].namespace = namespace.into();
        let (key, plan) = (listener.socket, Plan::new(1, SEED, vec![listener]));
        let service = crate::listener::service::Service::of(&plan, key, None, &shared).expect("a service");
        let client = TcpStream::connect(socket.local_addr().expect("address")).expect("connect");
        let (accepted, address) = socket.accept().expect("accept");
        let copy = accepted.try_clone().expect("dup");
        accepted.set_nonblocking(true).expect("O_NONBLOCK");
        assert_eq!(shared.reserve_session(), crate::state::Admission::Granted);
        let accepted = Accepted {
            listener: SocketKey { port: 80, ..key },
            socket: accepted.into(),
            client: address,
            permit: None,
        };
        worker.sessions.accept_on(&service, accepted);
        (client, copy)
    };
    let _silent: Vec<TcpStream> = (0..330).map(|_| connect("greedy").0).collect();
    let (mut client, accepted) = connect("calm");
    (client.write_all(b"GET /.well-known/acme-challenge/token HTTP/1.1\r\n")).expect("write");
    accepted.set_nonblocking(false).expect("blocking");
    accepted.peek(&mut [0]).expect("the request arrives");
    worker.sessions.flush_undecided();
    assert_eq!(responder.0.lock().expect("sockets").len(), 1);
}
