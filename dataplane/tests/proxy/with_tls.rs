//! PROXY headers combined with TLS, on both sides.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use guideway_dataplane::core::proxy_protocol::{Version, tlv};
use guideway_plan::plan::{ClientSettings, Entry, HostPattern, Pool, Route, TlsHandling, Upstream};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConnection, StreamOwned};

use super::fixture::{SOURCE, V2, header, incoming, outgoing, read_header};
use crate::bed::endpoint::Endpoint;
use crate::bed::tls::{self, Authority, Client, Identity, TlsTestBed, VERSIONS, listener, route, terminate};
use crate::bed::{DRIVERS, config, with_deadline};

/// A route whose endpoints get headers.
fn with_proxy_header(mut route: (HostPattern, Route)) -> (HostPattern, Route) {
    let pool: &mut Pool = Arc::make_mut(&mut route.1.pool);
    for entry in &mut pool.entries {
        if let Entry::Endpoint { upstream, .. } = entry {
            *upstream = Arc::new(Upstream {
                settings: outgoing(V2),
                tls: upstream.tls.clone(),
                check: None,
                passive: None,
            });
        }
    }
    route
}

fn start(driver: guideway_dataplane::Driver, handling: TlsHandling, route: (HostPattern, Route)) -> TlsTestBed {
    let mut listener = listener("", handling, &[with_proxy_header(route)]);
    listener.settings = Arc::new(ClientSettings::clone(&incoming("127.0.0.1", false)));
    TlsTestBed::start(config(driver), &[listener])
}

/// Sends a header and makes the handshake.
fn connect(address: SocketAddr, name: &str, config: &Arc<ClientConfig>) -> Client {
    let mut socket = with_deadline(TcpStream::connect(address).expect("connect"));
    socket.write_all(&header(Version::V2)).expect("sent");
    let name = ServerName::try_from(name.to_owned()).expect("name");
    let mut connection = ClientConnection::new(Arc::clone(config), name).expect("connection");
    while connection.is_handshaking() {
        connection.complete_io(&mut socket).expect("handshake");
    }
    StreamOwned::new(connection, socket)
}

/// An endpoint that reads a header, and reports its contents over TLS.
fn reporting_endpoint(identity: &Identity) -> Endpoint {
    let config = identity.server();
    Endpoint::serve(move |mut socket| {
        let (header, rest) = read_header(&socket);
        let mut connection = ServerConnection::new(Arc::clone(&config)).expect("connection");
        let mut rest = rest.as_slice();
        while !rest.is_empty() {
            connection.read_tls(&mut rest).expect("memory");
        }
        connection.process_new_packets().expect("TLS");
        while connection.is_handshaking() {
            if connection.complete_io(&mut socket).is_err() {
                return;
            }
        }
        let mut stream = StreamOwned::new(connection, socket);
        stream.write_all(words(&header).as_bytes()).ok();
        stream.flush().ok();
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).ok();
    })
}

fn words(header: &guideway_dataplane::core::proxy_protocol::Header) -> String {
    let source = header.addresses.expect("addresses").source();
    let authority = header.tlvs.text(tlv::AUTHORITY).unwrap_or_default();
    let secured = header.tlvs.get(tlv::SSL).is_some_and(|value| value[0] == 1);
    format!("{source} {authority} {secured};")
}

fn read_words(client: &mut Client) -> String {
    let mut words = Vec::new();
    while !words.ends_with(b";") {
        words.extend(tls::read_exactly(client, 1));
    }
    String::from_utf8(words).expect("text")
}

#[test]
fn passthrough_supports_headers_on_both_sides() {
    let authority = Authority::new();
    let trust = authority.client(&VERSIONS);
    for driver in DRIVERS {
        let endpoint = reporting_endpoint(&authority.identity(&["a.test"]));
        let bed = start(driver, TlsHandling::Passthrough, route("", &[endpoint.share()], None));
        let mut client = connect(bed.address(), "a.test", &trust);
        assert_eq!(read_words(&mut client), format!("{SOURCE} a.test false;"));
    }
}

#[test]
fn header_precedes_upstream_tls() {
    let (front, back) = (Authority::new(), Authority::new());
    let trust = front.client(&VERSIONS);
    for driver in DRIVERS {
        let endpoint = reporting_endpoint(&back.identity(&["inside.test"]));
        let certificates = [front.identity(&["a.test"]).secret("test/one", "1")];
        let policy = Some(back.policy("inside.test", &[]));
        let bed = start(driver, terminate(&certificates), route("", &[endpoint.share()], policy));
        let mut client = connect(bed.address(), "a.test", &trust);
        assert_eq!(read_words(&mut client), format!("{SOURCE} a.test true;"));
    }
}

#[test]
fn header_precedes_decrypted_data() {
    let front = Authority::new();
    let trust = front.client(&VERSIONS);
    for driver in DRIVERS {
        let endpoint = Endpoint::serve(|stream| {
            let (header, mut rest) = read_header(&stream);
            let mut stream = stream;
            while rest.len() < 8 {
                let mut byte = [0];
                if stream.read_exact(&mut byte).is_err() {
                    return;
                }
                rest.extend(byte);
            }
            assert_eq!(rest, b"question");
            stream.write_all(words(&header).as_bytes()).ok();
            stream.read_to_end(&mut rest).ok();
        });
        let certificates = [front.identity(&["a.test"]).secret("test/one", "1")];
        let bed = start(driver, terminate(&certificates), route("", &[endpoint.share()], None));
        let mut client = connect(bed.address(), "a.test", &trust);
        client.write_all(b"question").expect("sent");
        client.flush().expect("sent");
        assert_eq!(read_words(&mut client), format!("{SOURCE} a.test true;"));
    }
}
