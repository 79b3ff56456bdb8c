//! A hosting provider: an HTTP API that changes the route of an address in the outside box, which is the router.
//!
//! `GET /addresses/ADDRESS` returns the name of the route's node. `PUT` with the form `server=NAME&epoch=N` asks for a change. It does
//! not compare epochs, since real providers do not.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use guideway_chaos_tests::lab::{Lab, NODES, OUTSIDE, name};
use guideway_chaos_tests::{program, wait};

pub(super) const TOKEN: &str = "provider-token";

/// From an accepted request to the change of the route.
const DELAY: Duration = Duration::from_millis(300);

/// The provider's handling of a node's PUT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behaviour {
    Works,
    /// Status 503.
    Fails,
    /// No answer and no change.
    Hangs,
    /// No answer and no change until [`Provider::release`], even if the caller is gone by then.
    Late,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    address: IpAddr,
    pub(super) node: u8,
    pub(super) epoch: u32,
}

#[derive(Debug, Default)]
pub(super) struct State {
    behaviours: BTreeMap<u8, Behaviour>,
    /// The nodes' own IPv4 and IPv6 addresses.
    hosts: BTreeMap<u8, [IpAddr; 2]>,
    pub(super) routes: BTreeMap<IpAddr, Change>,
    pub(super) late: Vec<(Change, TcpStream)>,
    /// By node.
    pub(super) requests: BTreeMap<u8, usize>,
}

#[derive(Debug)]
pub(super) struct Provider {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Provider {
    /// Its threads end with the test's process.
    pub(super) fn start(lab: &Lab) -> Provider {
        let listener = TcpListener::bind((lab.v4(OUTSIDE), 0)).expect("a free port");
        let state = Arc::new(Mutex::new(State {
            hosts: NODES.map(|node| (node, [lab.v4(node), lab.v6(node.into())])).into(),
            ..State::default()
        }));
        let (address, shared) = (listener.local_addr().expect("it is bound"), Arc::clone(&state));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                // A hook may be killed at any time.
                std::thread::spawn(move || serve(stream, &state).ok());
            }
        });
        Provider { address, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn set(&self, nodes: &[u8], behaviour: Behaviour) {
        (self.state().behaviours).extend(nodes.iter().map(|node| (*node, behaviour)));
    }

    /// Waits until an address is on one of `among` and on no other node, and routed there. Returns that node.
    pub(super) fn wait_until_routed(&self, lab: &Lab, address: IpAddr, among: &[u8]) -> u8 {
        wait::until(
            &format!("{address} is routed to its only holder among {among:?}"),
            || {
                let route = self.state().routes.get(&address).map(|route| route.node);
                let holders = lab.holders(address);
                let found = route.filter(|node| among.contains(node) && holders == [*node]);
                found.ok_or_else(|| format!("routed to {route:?}, held by {holders:?}\n{}", lab.output()))
            },
        )
    }

    /// Carries out and answers the late requests.
    pub(super) fn release(&self) {
        let mut state = self.state();
        for (change, mut stream) in std::mem::take(&mut state.late) {
            state.route(change);
            respond(&mut stream, 202, "").ok();
        }
    }
}

impl State {
    fn route(&mut self, change: Change) {
        let via = self.hosts[&change.node][usize::from(change.address.is_ipv6())];
        let (address, via) = (change.address.to_string(), via.to_string());
        program::must(program::command("ip").args(["route", "replace", &address, "via", &via]));
        self.routes.insert(change.address, change);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no thread of the provider has panicked")
}

fn serve(mut stream: TcpStream, shared: &Mutex<State>) -> Result<(), Box<dyn std::error::Error>> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |prefix: &str| head.iter().find_map(|line| line.strip_prefix(prefix));
    let mut body = vec![0; header("Content-Length: ").map_or(Ok(0), str::parse)?];
    reader.read_exact(&mut body)?;
    if header("Authorization: Bearer ") != Some(TOKEN) {
        return Ok(respond(&mut stream, 401, "")?);
    }
    let target = head[0].split([' ', '/']).nth(3).ok_or("no address")?;
    let (address, caller): (IpAddr, _) = (target.parse()?, stream.peer_addr()?.ip());
    let mut state = lock(shared);
    let caller = NODES.into_iter().find(|node| state.hosts[node][0] == caller);
    *state.requests.entry(caller.ok_or("not a node")?).or_default() += 1;
    if head[0].starts_with("GET ") {
        let node = state.routes.get(&address).map(|route| name(route.node));
        return Ok(respond(&mut stream, 200, &node.unwrap_or_default())?);
    }
    let body = String::from_utf8(body)?;
    let form = body
        .strip_prefix("server=box-")
        .and_then(|rest| rest.split_once("&epoch="));
    let (node, epoch) = form.ok_or("a malformed form")?;
    let (node, epoch) = (node.parse()?, epoch.parse()?);
    let change = Change { address, node, epoch };
    match state.behaviours.get(&node).copied().unwrap_or(Behaviour::Works) {
        Behaviour::Works => {
            drop(state);
            respond(&mut stream, 202, "").ok();
            #[expect(clippy::disallowed_methods, reason = "the provider's delay")]
            std::thread::park_timeout(DELAY);
            lock(shared).route(change);
        }
        Behaviour::Fails => respond(&mut stream, 503, "")?,
        Behaviour::Hangs => {
            drop(state);
            io::copy(&mut reader, &mut io::sink())?;
        }
        Behaviour::Late => state.late.push((change, stream)),
    }
    Ok(())
}

fn respond(stream: &mut TcpStream, status: u16, body: &str) -> io::Result<()> {
    let length = body.len();
    stream.write_all(format!("HTTP/1.1 {status} -\r\nContent-Length: {length}\r\n\r\n{body}").as_bytes())
}
