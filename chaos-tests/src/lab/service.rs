//! A TCP and UDP service behind floating addresses, and its clients.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use serde_json::{Value, json};

use super::{Lab, OUTSIDE};
use crate::workload::flow_group::LabelledEndpoint;
use crate::workload::traffic::Session;
use crate::{Endpoint, manifest, wait};

/// The port of the service, for TCP and for UDP.
pub const PORT: u16 = 5000;

/// Their labels.
const UDP_ENDPOINTS: [&str; 4] = ["a", "b", "c", "d"];
const TIMEOUT: Duration = Duration::from_millis(100);

/// Endpoints in the outside box.
#[derive(Debug)]
pub struct Servers {
    /// The TCP endpoint.
    pub tcp: Endpoint,
    /// The UDP endpoints.
    pub udp: Vec<SocketAddr>,
    _udp: [LabelledEndpoint; UDP_ENDPOINTS.len()],
}

impl Servers {
    /// Starts the endpoints; no object names them yet.
    pub fn start(lab: &Lab) -> Servers {
        let udp = UDP_ENDPOINTS.map(|label| LabelledEndpoint::start(label, lab.v4(OUTSIDE)));
        Servers {
            tcp: Endpoint::start("tcp", lab.v4(OUTSIDE)),
            udp: udp.iter().map(LabelledEndpoint::address).collect(),
            _udp: udp,
        }
    }

    /// Serves the endpoints at these entries of `spec.addresses` by a Gateway of this name; returns the Gateway.
    pub fn expose(&self, lab: &Lab, name: &str, addresses: Value) -> Value {
        let listeners =
            ["TCP", "UDP"].map(|protocol| json!({"name": protocol.to_lowercase(), "port": PORT, "protocol": protocol}));
        let mut gateway = manifest::gateway_with(name, json!(listeners));
        gateway["spec"]["addresses"] = addresses;
        lab.api(1).apply_together(&[
            manifest::backend("tcp", &[self.tcp.address()]),
            manifest::backend("udp", &self.udp),
            gateway.clone(),
            manifest::route_to_backend("TCPRoute", name, name, "tcp", "tcp"),
            manifest::route_to_backend("UDPRoute", name, name, "udp", "udp"),
        ]);
        gateway
    }
}

/// The outside box's address in the family of `address`.
pub fn client_address(lab: &Lab, address: IpAddr) -> IpAddr {
    if address.is_ipv4() {
        lab.v4(OUTSIDE)
    } else {
        lab.v6(OUTSIDE.into())
    }
}

/// Waits for a TCP connection through an address.
pub fn connect(lab: &Lab, address: IpAddr) -> Session {
    wait::until(&format!("a connection through {address}"), || {
        let session = Session::open(SocketAddr::new(address, PORT), client_address(lab, address));
        session.map_err(|error| format!("{error}\n{}", lab.output()))
    })
}

/// UDP flows through one address, each with the endpoint that it met first.
#[derive(Debug)]
pub struct Flows {
    flows: Vec<(UdpSocket, u8)>,
    asked: u32,
}

impl Flows {
    /// Opens so many flows, and waits until each has an endpoint.
    pub fn open(lab: &Lab, address: IpAddr, count: usize) -> Flows {
        let flows = (0..count).map(|_| {
            let socket = UdpSocket::bind((client_address(lab, address), 0)).expect("a free port");
            socket.connect((address, PORT)).expect("a route");
            socket.set_read_timeout(Some(TIMEOUT)).expect("it is not zero");
            let endpoint = wait::until(&format!("an answer through {address}"), || {
                ask(&socket, 0).map_err(|error| error.to_string())
            });
            (socket, endpoint)
        });
        Flows {
            flows: flows.collect(),
            asked: 0,
        }
    }

    /// Waits until every flow is answered, and checks that the same endpoint answers.
    pub fn assert_kept(&mut self, lab: &Lab) {
        self.asked += 1;
        for (socket, endpoint) in &self.flows {
            let found = wait::until("an answer", || {
                ask(socket, self.asked).map_err(|error| format!("{error}\n{}", lab.output()))
            });
            assert_eq!(
                found,
                *endpoint,
                "the flow from {:?} changed its endpoint",
                socket.local_addr()
            );
        }
    }
}

fn ask(socket: &UdpSocket, number: u32) -> io::Result<u8> {
    socket.send(&number.to_be_bytes())?;
    let mut answer = [0; 6];
    while socket.recv(&mut answer)? != answer.len() || answer[2..] != number.to_be_bytes() {}
    Ok(answer[0])
}
