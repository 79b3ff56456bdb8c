//! Serves the API on the `apiAddress` of each IPAddressPool, with a certificate that names it.
//!
//! One task lives here, with one server task per address. Every node listens, whether it owns the address or not, so that a
//! failover needs nothing from here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::time::Duration;

use futures_util::future::BoxFuture;
use guideway_consensus::Consensus;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::system::keepalive;

/// How often a failed bind or certificate is tried again.
const RETRY: Duration = Duration::from_secs(2);

const BACKLOG: i32 = 1024;

/// Serves the API on a listener, with TLS only, until the sender of the channel is dropped.
pub(crate) type Serve = Box<dyn Fn(TcpListener, watch::Receiver<()>) -> BoxFuture<'static, ()> + Send + Sync>;

pub(crate) struct ApiAddresses {
    pub(crate) consensus: Consensus,
    /// `api.listen`
    pub(crate) listen: SocketAddr,
    pub(crate) serve: Serve,
    /// The addresses that are served.
    pub(crate) served: watch::Sender<BTreeSet<IpAddr>>,
}

impl ApiAddresses {
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut states = self.consensus.watch();
        let mut servers = JoinSet::new();
        let mut running: BTreeMap<IpAddr, watch::Sender<()>> = BTreeMap::new();
        loop {
            let wanted: BTreeSet<IpAddr> = states.borrow_and_update().state.api_addresses().collect();
            if !running.keys().eq(&wanted) {
                running.retain(|address, _| wanted.contains(address));
                if let Err(error) = self.start(&wanted, &mut running, &mut servers).await {
                    tracing::warn!(%error, "cannot serve the API on a floating address; retrying");
                }
                self.served.send_replace(running.keys().copied().collect());
            }
            let is_complete = running.len() == wanted.len();
            tokio::select! {
                changed = states.changed(), if is_complete => if changed.is_err() { break },
                () = tokio::time::sleep(RETRY), if !is_complete => {}
                Some(_) = servers.join_next() => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        running.clear();
        servers.join_all().await;
    }

    async fn start(
        &self,
        wanted: &BTreeSet<IpAddr>,
        running: &mut BTreeMap<IpAddr, watch::Sender<()>>,
        servers: &mut JoinSet<()>,
    ) -> io::Result<()> {
        let (credentials, names) = (self.consensus.credentials().clone(), wanted.iter().copied().collect());
        let signed = tokio::task::spawn_blocking(move || credentials.set_floating_addresses(names)).await?;
        signed.map_err(io::Error::other)?;
        let mut result = Ok(());
        for address in wanted
            .iter()
            .filter(|address| !running.contains_key(address))
            .copied()
            .collect::<Vec<_>>()
        {
            let (alive, stopped) = watch::channel(());
            // A wildcard listener already accepts on the address.
            if !(self.listen.ip().is_unspecified() && (self.listen.is_ipv6() || address.is_ipv4())) {
                let at = SocketAddr::new(address, self.listen.port());
                match bind(at) {
                    Ok(listener) => drop(servers.spawn((self.serve)(listener, stopped))),
                    Err(error) => {
                        result = Err(io::Error::new(error.kind(), format!("{at}: {error}")));
                        continue;
                    }
                }
            }
            running.insert(address, alive);
        }
        result
    }
}

/// Lets a listener's connections send after their floating address has left the node. They then continue by second chances, or the new owner
/// resets them; otherwise a watch would stay open and silent.
pub(crate) fn outlast_moves(listener: &impl AsFd) {
    // It needs CAP_NET_ADMIN, without which the node has no floating address.
    let _is_unprivileged = SockRef::from(listener).set_ip_transparent_v4(true).is_err();
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    // The old process of an in-place upgrade listens for a moment longer.
    socket.set_reuse_port(true)?;
    // IP_FREEBIND applies to IPv6 sockets too.
    socket.set_freebind_v4(true)?;
    keepalive::enable(&socket)?;
    outlast_moves(&socket);
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}
