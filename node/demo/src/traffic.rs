//! `--traffic`: sample routes, endpoints and clients in the namespace `shop`.
//!
//! Each endpoint, connection and client has a task; all end with the process or when [`Traffic`] is dropped. The number
//! of [`clients`] is fixed, and each has one connection and pauses between messages, so the load stays a fraction of
//! one core.

mod clients;
mod objects;
mod secure;
mod servers;

use std::net::Ipv4Addr;

use tokio::task::JoinSet;

use self::secure::Secure;
use self::servers::Servers;
use super::DemoError;
use super::layout::Layout;

pub(super) use self::objects::all as objects;
pub(crate) use self::secure::SecureError;

/// Port of the listener for short requests.
pub(super) const WEB_PORT: u16 = 7410;
/// Port of the listener for long-lived sessions.
pub(super) const QUEUE_PORT: u16 = 7411;
/// Port of the UDP listener.
pub(super) const TELEMETRY_PORT: u16 = 7412;
/// Port of the TLS listener.
pub(super) const SECURE_PORT: u16 = 7413;

/// The ports that listeners of the traffic take on every node, by TCP.
pub(super) const TCP_PORTS: [u16; 3] = [WEB_PORT, QUEUE_PORT, SECURE_PORT];

/// The sample endpoints, and the clients once started.
pub(super) struct Traffic {
    servers: Servers,
    secure: Secure,
    clients: JoinSet<()>,
}

impl Traffic {
    /// Serves the endpoints on free ports of `address`.
    pub(super) async fn serve(address: Ipv4Addr) -> Result<Traffic, DemoError> {
        let secure = Secure::new()?;
        Ok(Traffic {
            servers: Servers::start(address, &secure).await?,
            secure,
            clients: JoinSet::new(),
        })
    }

    /// The endpoints by the Backend that has them.
    pub(super) fn servers(&self) -> &Servers {
        &self.servers
    }

    /// Begins to send, through all nodes.
    pub(super) fn begin(&mut self, layout: &Layout) {
        let nodes: Vec<Ipv4Addr> = layout.nodes.iter().map(|node| node.address).collect();
        clients::start(&mut self.clients, &nodes, &self.secure);
    }
}
