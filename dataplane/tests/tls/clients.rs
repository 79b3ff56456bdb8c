//! Client certificates with TLS termination.

use std::sync::Arc;

use guideway_dataplane::Driver;
use guideway_dataplane::core::proxy_protocol::{HeaderReader, Reading, tlv};
use guideway_plan::plan::{BackendSettings, ClientSettings, Entry, ProxyOut, ProxyVersion, Upstream};

use crate::bed::endpoint::Endpoint;
use crate::bed::tls::{self, Authority, Client, TlsTestBed, VERSIONS, listener, route, terminate};
use crate::bed::{DRIVERS, End, config, eventually, read_to_end};

fn start(driver: Driver, front: &Authority, settings: &ClientSettings, endpoint: &Endpoint) -> TlsTestBed {
    let handling = terminate(&[front.identity(&["a.test"]).secret("test/one", "1")]);
    let mut listener = listener("", handling, &[route("", &[endpoint.share()], None)]);
    listener.settings = Arc::new(settings.clone());
    TlsTestBed::start(config(driver), &[listener])
}

fn greeted(outcome: std::io::Result<Client>) -> bool {
    use std::io::Read;
    let Ok(mut client) = outcome else { return false };
    let mut word = [0; 5];
    client.read_exact(&mut word).is_ok() && word == *b"hello"
}

#[test]
fn only_valid_client_certificates_are_accepted() {
    let (front, members) = (Authority::new(), Authority::new());
    let (good, revoked) = (members.identity(&["good.test"]), members.identity(&["revoked.test"]));
    let stranger = Authority::new().identity(&["good.test"]);
    for driver in DRIVERS {
        for version in VERSIONS {
            for optional in [false, true] {
                let endpoint = Endpoint::named("hello");
                let bed = start(driver, &front, &members.clients(optional, &[&revoked]), &endpoint);
                let try_with = |config| greeted(bed.connect("a.test", &config));
                assert!(try_with(front.client_showing(&[version], &good)));
                assert!(!try_with(front.client_showing(&[version], &revoked)), "revoked");
                assert!(
                    !try_with(front.client_showing(&[version], &stranger)),
                    "of another authority"
                );
                assert_eq!(try_with(front.client(&[version])), optional, "none");
                bed.bed.wait_sessions(0);
            }
        }
    }
}

#[test]
fn client_authentication_disables_resumption() {
    let (front, members) = (Authority::new(), Authority::new());
    let good = members.identity(&["good.test"]);
    for driver in DRIVERS {
        let endpoint = Endpoint::named("hello");
        let bed = start(driver, &front, &members.clients(false, &[]), &endpoint);
        let config = front.client_showing(&VERSIONS, &good);
        for _ in 0..3 {
            let mut client = bed.connect("a.test", &config).expect("handshake");
            assert_eq!(tls::read_exactly(&mut client, 5), b"hello");
            let kind = client.conn.handshake_kind();
            assert_eq!(kind, Some(rustls::HandshakeKind::Full));
        }
    }
}

#[test]
fn unusable_ca_rejects_all_clients() {
    let front = Authority::new();
    let mut settings = front.clients(true, &[]);
    let trust = Arc::make_mut(settings.clients.as_mut().expect("clients"));
    trust.authorities.clear();
    for driver in DRIVERS {
        let endpoint = Endpoint::named("hello");
        let bed = start(driver, &front, &settings, &endpoint);
        assert!(!greeted(bed.connect("a.test", &front.client(&VERSIONS))));
    }
}

#[test]
fn client_identity_reaches_listing_and_endpoint() {
    let (front, members) = (Authority::new(), Authority::new());
    let good = members.identity(&["good.test", "spiffe://cluster.test/ns/shop"]);
    for driver in DRIVERS {
        let (endpoint, connections) = Endpoint::handing_over();
        let handling = terminate(&[front.identity(&["a.test"]).secret("test/one", "1")]);
        let mut route = route("", &[endpoint.share()], None);
        for entry in &mut Arc::make_mut(&mut route.1.pool).entries {
            if let Entry::Endpoint { upstream, .. } = entry {
                *upstream = Arc::new(Upstream {
                    settings: BackendSettings {
                        proxy: Some(ProxyOut {
                            version: ProxyVersion::V2,
                            each_datagram: false,
                            checksum: false,
                        }),
                        ..BackendSettings::default()
                    },
                    tls: None,
                    check: None,
                    passive: None,
                });
            }
        }
        let mut listener = listener("", handling, &[route]);
        listener.settings = Arc::new(members.clients(false, &[]));
        let bed = TlsTestBed::start(config(driver), &[listener]);
        let client = bed
            .connect("a.test", &front.client_showing(&VERSIONS, &good))
            .expect("handshake");
        let server = connections.next();
        let mut reader = HeaderReader::new(4096);
        let header = loop {
            match reader.read(&crate::bed::read_exactly(&server, 1)).expect("a header") {
                Reading::More => {}
                Reading::Whole(header, _) => break header,
                Reading::Absent(_) => panic!("no header"),
            }
        };
        let secured = header.tlvs.get(tlv::SSL).expect("TLS");
        assert_eq!(secured[..5], [7, 0, 0, 0, 0], "shown and verified");
        let holds = |wanted: &[u8]| secured.windows(wanted.len()).any(|part| part == wanted);
        assert!(holds(b"one of the tests"), "the common name");
        assert!(holds(&good.chain[0]), "the certificate, with its alternative names");
        let detail = eventually("the session", || {
            let rows = bed.bed.plane.sessions(|_| true).found;
            let id = rows.first().map(|row| row.id).ok_or("none")?;
            bed.bed.plane.session(id).found.ok_or("gone")
        });
        let certificate = detail.certificate.expect("a certificate");
        assert_eq!(certificate.subject, "CN=one of the tests");
        assert_eq!(
            certificate.alternative_names,
            ["DNS:good.test", "URI:spiffe://cluster.test/ns/shop"]
        );
        drop(server);
        assert_eq!(read_to_end(&client.sock).1, End::Fin);
    }
}
