//! Listeners with policies about PROXY headers.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::Driver;
use guideway_dataplane::core::proxy_protocol::{
    Addresses, Header, HeaderReader, Message, Reading, Transport, Version, encode,
};
use guideway_plan::plan::{BackendSettings, ClientSettings, ProxyIn, ProxyOut, ProxyVersion};
use guideway_plan::session::SessionRow;

use crate::bed::plans::Share;
use crate::bed::{Port, TIMEOUT, TestBed, config, eventually, plans};

/// The source address in test headers.
pub(crate) const SOURCE: &str = "192.0.2.7:4711";
/// The destination address in test headers.
pub(crate) const DIALLED: &str = "198.51.100.1:443";

pub(crate) const V1: ProxyOut = ProxyOut {
    version: ProxyVersion::V1,
    each_datagram: false,
    checksum: false,
};
pub(crate) const V2: ProxyOut = ProxyOut {
    version: ProxyVersion::V2,
    each_datagram: false,
    checksum: true,
};

/// Settings that trust headers from a CIDR.
pub(crate) fn incoming(trusted: &str, optional: bool) -> ClientSettings {
    waiting(trusted, optional, TIMEOUT)
}

pub(crate) fn waiting(trusted: &str, optional: bool, timeout: Duration) -> ClientSettings {
    ClientSettings {
        proxy: Some(Arc::new(ProxyIn {
            optional,
            ignores_untrusted: false,
            trusted: vec![trusted.parse().expect("a network")],
            timeout,
            max_header_bytes: 1024,
        })),
        ..ClientSettings::default()
    }
}

pub(crate) fn outgoing(out: ProxyOut) -> BackendSettings {
    BackendSettings {
        proxy: Some(out),
        ..BackendSettings::default()
    }
}

/// A data plane with one listener.
pub(crate) fn bed(
    driver: Driver,
    shares: &[Share],
    client: &ClientSettings,
    backend: &BackendSettings,
) -> (TestBed, SocketAddr) {
    let bed = TestBed::start(config(driver));
    let port = Port::reserve();
    let listener = plans::listener_with(port.loopback_key(), Some(shares), client, backend);
    bed.activate(plans::plan(1, &[listener]));
    bed.wait_bound();
    (bed, port.address())
}

pub(crate) fn addresses() -> Addresses {
    Addresses::new(SOURCE.parse().expect("address"), DIALLED.parse().expect("address"))
}

/// A header from [`SOURCE`].
pub(crate) fn header(version: Version) -> Vec<u8> {
    let message = Message {
        addresses: addresses(),
        transport: Transport::Stream,
        authority: Some("front.example"),
        protocol: None,
        unique_id: "front-1",
        secured: None,
        passed_on: None,
        checked: true,
    };
    let mut bytes = Vec::new();
    encode(version, &message, &mut bytes);
    bytes
}

/// Reads a connection's header, and returns it with any payload.
pub(crate) fn read_header(stream: &TcpStream) -> (Header, Vec<u8>) {
    use std::io::Read;
    let mut stream = stream;
    let mut reader = HeaderReader::new(4096);
    let mut chunk = [0; 4096];
    loop {
        let length = stream.read(&mut chunk).expect("a header in time");
        assert_ne!(length, 0, "the connection ends before its header");
        match reader.read(&chunk[..length]).expect("a header") {
            Reading::More => {}
            Reading::Whole(header, used) => return (header, chunk[used..length].to_vec()),
            Reading::Absent(_) => panic!("no header but {:?}", String::from_utf8_lossy(&chunk[..length])),
        }
    }
}

fn all(bed: &TestBed) -> Vec<SessionRow> {
    let answer = bed.plane.sessions(|_| true);
    assert_eq!(answer.silent, 0);
    answer.found
}

/// The only session there is.
pub(crate) fn only_session(bed: &TestBed) -> SessionRow {
    eventually("one session", || match all(bed).as_slice() {
        [row] => Ok(row.clone()),
        rows => Err(format!("{rows:?}")),
    })
}

/// How many sessions of a listener have ended for a reason.
pub(crate) fn wait_closed(port: u16, reason: &str) {
    let recorded = crate::bed::recorder::recorded();
    eventually(&format!("a session closed for {reason}"), || {
        let labels = format!("listener=port-{port},");
        let values = recorded.values(&labels);
        let wanted = format!("reason={reason}");
        if values
            .iter()
            .any(|(name, _)| name.starts_with("sessions_closed_total") && name.contains(&wanted))
        {
            Ok(())
        } else {
            Err(format!("{values:?}"))
        }
    });
}
