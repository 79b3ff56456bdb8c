//! Answers the committed TLS-ALPN-01 and HTTP-01 challenges on this node.
//!
//! One task follows the state, and owns a task for each port that it opens and for each connection. Dropping it ends them all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use guideway_acme::Responder;
use guideway_dataplane::core::acme::ValidationRequest;
use guideway_dataplane::{AcmeChallenges, AcmeResponder};
use guideway_plan::node::Protocol;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::{AcmeChallenge, AcmeChallengeType};
use guideway_state::State;
use guideway_state::state::Applied;
use guideway_system::clock;
use rustix::io::Errno;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::ports::{self, Ports};
use crate::data_path::{ChallengeState, ChallengeStates, DataPath};
use crate::system::host_services::HostServices;

/// The least time between two reads of the state. While a challenge is pending, failed binds are retried this often.
const INTERVAL: Duration = Duration::from_millis(200);
/// Connections that are answered at once. A further one replaces the oldest, so that idle ones cannot block validation.
const MAX_CONNECTIONS: usize = 256;

/// The port of each challenge, and the namespace of its certificate.
type Pending = BTreeMap<AcmeChallenge, (u16, String)>;

/// Queues connections for the responder; beyond [`MAX_CONNECTIONS`] they are closed.
struct Queue(mpsc::Sender<std::net::TcpStream>);

impl AcmeResponder for Queue {
    fn take(&self, socket: OwnedFd) {
        drop(self.0.try_send(socket.into()));
    }
}

/// The tasks of the connections that are being answered, the oldest first.
#[derive(Default)]
struct Connections {
    tasks: VecDeque<AbortHandle>,
}

impl Connections {
    fn add(&mut self, task: AbortHandle) {
        if self.tasks.len() >= MAX_CONNECTIONS {
            self.tasks.retain(|task| !task.is_finished());
        }
        if self.tasks.len() >= MAX_CONNECTIONS
            && let Some(oldest) = self.tasks.pop_front()
        {
            oldest.abort();
        }
        self.tasks.push_back(task);
    }
}

struct ResponderTask {
    data_path: DataPath,
    data_address: Option<IpAddr>,
    queue: Arc<Queue>,
    pending: Pending,
    responder: Arc<Responder>,
    /// The challenges that `responder` lacks.
    failed: ChallengeStates,
    sockets: BTreeMap<SocketAddr, AbortHandle>,
    /// Where a service of the host listens. These are not tried again while a challenge needs them, since the service may restart.
    of_host: BTreeSet<SocketAddr>,
    tasks: JoinSet<()>,
}

/// Runs until it is dropped.
pub(crate) async fn run(data_path: DataPath, data_address: Option<IpAddr>) {
    let (sender, mut accepted) = mpsc::channel(MAX_CONNECTIONS);
    let mut task = ResponderTask {
        data_path,
        data_address,
        queue: Arc::new(Queue(sender)),
        pending: Pending::new(),
        responder: Arc::default(),
        failed: ChallengeStates::new(),
        sockets: BTreeMap::new(),
        of_host: BTreeSet::new(),
        tasks: JoinSet::new(),
    };
    let mut validations = Connections::default();
    let applied = task.data_path.watch();
    let mut due = Box::pin(next_pass(applied.clone(), None));
    loop {
        tokio::select! {
            revision = &mut due => {
                task.reconcile();
                due = Box::pin(next_pass(applied.clone(), task.pending.is_empty().then_some(revision)));
            }
            Some(stream) = accepted.recv() => {
                let Ok(stream) = TcpStream::from_std(stream) else { continue };
                let responder = Arc::clone(&task.responder);
                validations.add(task.tasks.spawn(async move { responder.answer(stream).await }));
            }
        }
        while task.tasks.try_join_next().is_some() {}
    }
}

/// Pauses, and if nothing was pending at a revision, waits for another. Returns the current revision.
async fn next_pass(mut applied: watch::Receiver<Applied>, idle_at: Option<u64>) -> u64 {
    sleep(INTERVAL).await;
    drop(
        applied
            .wait_for(|applied| Some(applied.state.revision()) != idle_at)
            .await,
    );
    applied.borrow().state.revision()
}

impl ResponderTask {
    fn reconcile(&mut self) {
        let pending = pending(&self.data_path.state());
        if pending.is_empty() && self.pending.is_empty() {
            return;
        }
        if pending != self.pending {
            self.pending = pending;
            self.install();
        }
        let Some(plan) = self.data_path.plan() else { return };
        let state = self.data_path.state();
        let ports = Ports {
            state: &state,
            plan: &plan,
            data_address: self.data_address,
        };
        let destinations = self.pending.iter().map(|(challenge, (port, namespace))| {
            (
                challenge.clone(),
                ports.destinations(namespace, &challenge.dns_name, *port),
            )
        });
        let destinations: BTreeMap<AcmeChallenge, BTreeSet<SocketAddr>> = destinations.collect();
        let errors = self.listen(&ports, destinations.values().flatten().copied().collect());
        let states = destinations.into_iter().map(|(challenge, own)| {
            let states = own
                .into_iter()
                .map(|destination| state_at(&ports, &errors, destination));
            let worst = states.chain(self.failed.get(&challenge).cloned()).max();
            (challenge, worst.unwrap_or(ChallengeState::Answered))
        });
        self.data_path.set_challenge_states(states.collect());
    }

    /// Prepares the answers, and has the data plane divert the requests.
    fn install(&mut self) {
        let mut responder = Responder::default();
        let mut requests: BTreeMap<u16, BTreeSet<ValidationRequest>> = BTreeMap::new();
        self.failed.clear();
        for (challenge, (port, _)) in &self.pending {
            if let Err(error) = responder.add(challenge) {
                let problem = format!("cannot create the challenge certificate: {error}");
                self.failed.insert(challenge.clone(), ChallengeState::Failed(problem));
            }
            requests
                .entry(*port)
                .or_default()
                .insert(match challenge.challenge_type {
                    AcmeChallengeType::TlsAlpn01 => ValidationRequest::TlsAlpn(challenge.dns_name.clone()),
                    AcmeChallengeType::Http01 | AcmeChallengeType::Dns01 => {
                        ValidationRequest::Http(guideway_acme::token(challenge).to_owned())
                    }
                });
        }
        self.responder = Arc::new(responder);
        let responder = self.queue.clone();
        let challenges = (!requests.is_empty()).then(|| AcmeChallenges { requests, responder });
        self.data_path.set_acme_challenges(challenges);
    }

    /// Listens on exactly the destinations that no listener covers, and returns the errors.
    fn listen(&mut self, ports: &Ports<'_>, all: BTreeSet<SocketAddr>) -> BTreeMap<SocketAddr, io::Error> {
        let is_covered = |one: SocketAddr| all.iter().any(|other| *other != one && ports::covers(*other, one));
        let wanted = all.iter().copied();
        let wanted: BTreeSet<SocketAddr> =
            (wanted.filter(|one| ports.listener_at(*one).is_none() && !is_covered(*one))).collect();
        self.sockets.retain(|address, task| {
            if !wanted.contains(address) {
                task.abort();
            }
            wanted.contains(address)
        });
        self.of_host.retain(|address| wanted.contains(address));
        let mut errors = BTreeMap::new();
        for address in wanted {
            if self.sockets.contains_key(&address) {
                continue;
            }
            if self.of_host.contains(&address) {
                errors.insert(address, Errno::ADDRINUSE.into());
                continue;
            }
            match ports.bind(address) {
                Ok(listener) => {
                    let task = self.tasks.spawn(accept(listener, Arc::clone(&self.queue)));
                    self.sockets.insert(address, task);
                }
                // A host without IPv6.
                Err(error)
                    if address.ip().is_unspecified() && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {}
                Err(error) => {
                    if error.kind() == io::ErrorKind::AddrInUse
                        && HostServices::default().on(Protocol::Tcp, address).is_some()
                    {
                        self.of_host.insert(address);
                    }
                    errors.insert(address, error);
                }
            }
        }
        errors
    }
}

fn state_at(ports: &Ports<'_>, errors: &BTreeMap<SocketAddr, io::Error>, destination: SocketAddr) -> ChallengeState {
    if let Some(listener) = ports.listener_at(destination) {
        return if ports::is_forwarded(listener) {
            ChallengeState::Doubtful(format!(
                "the route on port {} is forwarded in the kernel, where no challenge is answered; set its forwarding.mode \
                 to Proxy, or use another solver type",
                destination.port()
            ))
        } else {
            ChallengeState::Answered
        };
    }
    let Some((address, error)) = errors.iter().find(|(own, _)| ports::covers(**own, destination)) else {
        return ChallengeState::Answered;
    };
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => "give it CAP_NET_BIND_SERVICE",
        _ => "free the port",
    };
    ChallengeState::Failed(format!(
        "cannot listen on {address}: {error}; {remedy}, or use another solver type"
    ))
}

/// A node without a quorum would keep a challenge for ever, so old orders are left out.
fn pending(state: &State) -> Pending {
    let now = Timestamp::from(clock::now());
    let mut pending = Pending::new();
    for certificate in state.acme_certificates() {
        let order = certificate.status.order.iter();
        let challenges =
            (order.filter(|order| guideway_acme::is_recent(order, now))).flat_map(|order| &order.challenges);
        for challenge in challenges {
            if let Some(port) = challenge.port {
                pending.insert(challenge.clone(), (port, certificate.metadata.namespace.clone()));
            }
        }
    }
    pending
}

async fn accept(listener: TcpListener, queue: Arc<Queue>) {
    loop {
        match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
            Ok(stream) => queue.take(stream.into()),
            // Out of file descriptors, most likely.
            Err(_) => sleep(INTERVAL).await,
        }
    }
}
