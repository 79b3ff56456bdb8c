//! Peer authentication: non-members and removed members are rejected and learn nothing.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::{JoinError, Tuning};
use guideway_identity::{Authority, Digest, JoinToken, Joiner, Key, NodeSubject, Validity, certificates};
use guideway_state::outcome::InvalidJoinToken;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::fixture::{Cluster, TIMEOUT, eventually, facts, free_port, joining};

/// Accepts any server certificate, because only the server is under test.
#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}

type ClientIdentity = Option<(Vec<CertificateDer<'static>>, Key)>;

/// Connects, and returns the number of plaintext bytes received and the final error.
async fn probe(address: &str, name: &str, identity: ClientIdentity) -> (usize, io::Error) {
    match handshake(address, name, identity).await {
        Ok(stream) => {
            let (bytes, error) = ping_until_closed(stream).await;
            (bytes.len() + 1, error)
        }
        Err(error) => (0, error),
    }
}

/// Completes the handshake and reads the confirmation byte.
async fn handshake(address: &str, name: &str, identity: ClientIdentity) -> io::Result<TlsStream<TcpStream>> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyServer));
    let mut config = match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key.der()).expect("a key"),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"guideway-peer/1".to_vec()];
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let stream = TcpStream::connect(address).await.expect("it listens");
    let exchange = async {
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        stream.read_u8().await?;
        Ok(stream)
    };
    tokio::time::timeout(TIMEOUT, exchange)
        .await
        .expect("finishes before the timeout")
}

/// The payload that an HTTP/2 PING acknowledgement echoes.
const PING: &[u8; 8] = b"are you?";

/// Sends the HTTP/2 preface and a PING, then reads until the server closes the idle connection.
async fn ping_until_closed(mut stream: TlsStream<TcpStream>) -> (Vec<u8>, io::Error) {
    let hello: [&[u8]; 4] = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        // Empty SETTINGS, then a PING: RFC 9113, 6.5 and 6.7.
        b"\0\0\0\x04\0\0\0\0\0",
        b"\0\0\x08\x06\0\0\0\0\0",
        PING,
    ];
    let exchange = async {
        let mut bytes = Vec::new();
        // The server may have gone before it reads this.
        drop(stream.write_all(&hello.concat()).await);
        let error = stream.read_to_end(&mut bytes).await;
        (bytes, error.err().unwrap_or(io::ErrorKind::UnexpectedEof.into()))
    };
    tokio::time::timeout(TIMEOUT, exchange)
        .await
        .expect("finishes before the timeout")
}

fn alert(error: &io::Error) -> Option<AlertDescription> {
    match error.get_ref()?.downcast_ref::<Error>()? {
        Error::AlertReceived(alert) => Some(*alert),
        _ => None,
    }
}

fn authority(data_dir: &Path) -> Authority {
    guideway_consensus::authority(data_dir).expect("exists")
}

/// The SNI that selects a cluster.
fn cluster_name(authority: Digest) -> String {
    format!("{}.guideway.internal", &authority.to_string()[..32])
}

fn issue(authority: &Authority, cluster: &str, number: u64, validity: Validity) -> ClientIdentity {
    let key = Key::generate().expect("a key");
    let subject = NodeSubject {
        cluster: cluster.to_owned(),
        number,
        name: "mallory".to_owned(),
        dns: Vec::new(),
        ips: Vec::new(),
    };
    let chain = authority.issue_node(&subject, &key.public(), validity).expect("issued");
    Some((certificates(&chain).expect("PEM"), key))
}

fn node_identity(data_dir: &Path) -> ClientIdentity {
    let read = |name: &str| std::fs::read_to_string(data_dir.join("identity").join(name)).expect("exists");
    let key = Key::from_pem(&read("node.key")).expect("a key");
    Some((certificates(&read("node.crt")).expect("PEM"), key))
}

const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_peer_gets_only_an_alert() {
    let cluster = Cluster::start(2, Tuning::default()).await;
    let member = &cluster.members[0];
    let address = member.facts.peer_address.as_str();
    let authority = authority(&member.data_dir);
    let name = cluster_name(authority.fingerprint());
    let id = member.state().cluster().expect("initialised").0.clone();
    let now = UnixTime::now();
    let good = || Validity::starting(now, DAY);
    let ended = Validity {
        not_before: UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() - 7200)),
        not_after: UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() - 3600)),
    };
    let other = Authority::create(&id, now).expect("another authority of the same name");
    let token = JoinToken::create(authority.fingerprint(), Vec::new(), now).expect("a token");
    let key = Key::generate().expect("a key");
    let made_up = Joiner::certificate(&token, &key, now).expect("a certificate");
    let refused = AlertDescription::AccessDenied;
    let cases: Vec<(&str, &str, ClientIdentity, AlertDescription)> = vec![
        ("no certificate", &name, None, AlertDescription::CertificateRequired),
        (
            "a certificate from another CA",
            &name,
            issue(&other, &id, 1, good()),
            refused,
        ),
        (
            "a certificate for another cluster",
            &name,
            issue(&authority, "other", 1, good()),
            refused,
        ),
        (
            "an expired certificate",
            &name,
            issue(&authority, &id, 1, ended),
            AlertDescription::CertificateExpired,
        ),
        ("an unknown node ID", &name, issue(&authority, &id, 9, good()), refused),
        (
            "a member's ID with another key",
            &name,
            issue(&authority, &id, 1, good()),
            refused,
        ),
        ("an unregistered token", &name, Some((vec![made_up], key)), refused),
        (
            "a member with the wrong SNI",
            "example.org",
            node_identity(&member.data_dir),
            refused,
        ),
    ];
    for (what, name, identity, wanted) in cases {
        let (bytes, error) = probe(address, name, identity).await;
        assert_eq!((bytes, alert(&error)), (0, Some(wanted)), "{what}: {error}");
    }
    let (bytes, _) = probe(address, &name, node_identity(&member.data_dir)).await;
    assert!(bytes > 0, "control: a member's own certificate is accepted");
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_request_gets_no_http_response() {
    let cluster = Cluster::start(1, Tuning::default()).await;
    for hello in [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        b"POST /v1/join HTTP/1.1\r\n\r\n",
    ] {
        let mut stream = TcpStream::connect(&cluster.members[0].facts.peer_address)
            .await
            .expect("it listens");
        stream.write_all(hello).await.expect("sent");
        let mut bytes = Vec::new();
        // A connection that is closed with bytes unread may be reset.
        drop(
            tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes))
                .await
                .expect("finishes before the timeout"),
        );
        // Nothing, or a TLS alert.
        assert!(bytes.is_empty() || bytes[0] == 21 && bytes.len() == 7, "{bytes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn join_token_is_single_use() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let token = cluster.members[0].token().await;
    let ip = "127.0.0.1".parse().expect("an address");
    let directories = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let ask = |directory: &Path, name: &str, token: &JoinToken| {
        let wanted = joining(token.clone(), facts(name, (ip, free_port(ip)).into()));
        let directory = directory.to_owned();
        async move { guideway_consensus::join(&directory, wanted).await }
    };
    ask(directories[0].path(), "first", &token).await.expect("joined");
    let replayed = ask(directories[1].path(), "second", &token)
        .await
        .expect_err("it was used");
    assert!(
        matches!(
            replayed,
            JoinError::Token {
                fault: InvalidJoinToken::Used,
                ..
            }
        ),
        "{replayed}"
    );
    assert!(!directories[1].path().join("identity.json").exists());

    let short = cluster.members[0].node();
    let short = short
        .invite(&cluster.members[0].facts.peer_address, Duration::from_secs(1))
        .await
        .expect("a token");
    eventually("the token has expired", || {
        let (short, directory) = (short.clone(), directories[1].path().to_owned());
        let asked = ask(&directory, "second", &short);
        async move {
            // Until it expires, the same node can reuse the token.
            match asked.await {
                Err(JoinError::Token {
                    fault: InvalidJoinToken::Expired,
                    ..
                }) => true,
                Ok(_) => false,
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await;

    let other = Authority::create("other", UnixTime::now()).expect("an authority");
    let asked = cluster.members[0].facts.peer_address.clone();
    let foreign = JoinToken::create(other.fingerprint(), vec![asked], token.expires()).expect("a token");
    let refused = ask(directories[2].path(), "third", &foreign)
        .await
        .expect_err("of another cluster");
    assert!(
        matches!(refused, JoinError::Unreachable { .. } | JoinError::Token { .. }),
        "{refused}"
    );
    cluster.members[0].crash();
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_is_rejected_immediately() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let leader = cluster.leader().await;
    let (gone, stays) = ((leader + 1) % 3, (leader + 2) % 3);
    let name = cluster_name(authority(&cluster.members[stays].data_dir).fingerprint());
    let id = cluster.members[gone].id;
    let address = cluster.members[stays].facts.peer_address.clone();
    let certificate = node_identity(&cluster.members[gone].data_dir);
    let open = handshake(&address, &name, node_identity(&cluster.members[gone].data_dir)).await;
    let open = open.expect("it is a member still");
    cluster.members[leader].node().remove_node(id).await.expect("removed");
    ping_until_closed(open).await;
    eventually("every member has applied the removal", || async {
        [leader, stays]
            .iter()
            .all(|member| cluster.members[*member].state().node(id).is_none())
    })
    .await;
    let (bytes, error) = probe(&address, &name, certificate).await;
    assert_eq!(
        (bytes, alert(&error)),
        (0, Some(AlertDescription::CertificateRevoked)),
        "{error}"
    );
    cluster.members[gone].crash();
    cluster.voters(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_keeps_connections_and_revokes_old_key() {
    let cluster = Cluster::start(2, Tuning::default()).await;
    let name = cluster_name(authority(&cluster.members[0].data_dir).fingerprint());
    let address = cluster.members[0].facts.peer_address.clone();
    let old = node_identity(&cluster.members[1].data_dir);
    let open = handshake(&address, &name, node_identity(&cluster.members[1].data_dir)).await;
    let open = open.expect("it is a member");
    let key = cluster.members[1].node().rotate().await.expect("another key");
    eventually("the peer has revoked the old key", || async {
        let record = cluster.members[0].state().node(cluster.members[1].id).cloned();
        record.is_some_and(|record| record.keys.iter().map(|key| Digest(key.0)).eq([key]))
    })
    .await;
    let (bytes, error) = ping_until_closed(open).await;
    assert!(
        bytes.windows(8).any(|window| window == PING),
        "the open connection still responds: {error}"
    );
    let (bytes, error) = probe(&address, &name, old).await;
    assert_eq!(
        (bytes, alert(&error)),
        (0, Some(AlertDescription::AccessDenied)),
        "{error}"
    );
    let (bytes, error) = probe(&address, &name, node_identity(&cluster.members[1].data_dir)).await;
    assert!(bytes > 0, "the new key is accepted: {error}");
}

/// The returning node knows neither the new member nor the rotated keys; only one member is unchanged.
#[tokio::test(flavor = "multi_thread")]
async fn returning_member_refreshes_member_list() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let away = 2;
    cluster.members[away].crash();
    cluster.join().await;
    let mut keys = BTreeMap::new();
    for member in [0, 3] {
        let before = cluster.members[member].node().credentials().current().key;
        let after = cluster.members[member].node().rotate().await.expect("another key");
        assert_ne!(before, after);
        keys.insert(member, after);
    }
    let leads = |status: guideway_consensus::Status, id| status.leader == Some(id);
    // Ensure that the leader has a key that the returning node does not know.
    eventually("another leads", || async {
        let leader = cluster.members[0].node().status().leader;
        if leader == Some(cluster.members[1].id) {
            drop(cluster.members[1].node().transfer_leadership().await);
        }
        [0, 3]
            .iter()
            .any(|member| leads(cluster.members[0].node().status(), cluster.members[*member].id))
    })
    .await;
    cluster.members[away].start().await;
    eventually("it has caught up", || async {
        let state = cluster.members[away].state();
        keys.iter().all(|(member, key)| {
            let record = state.node(cluster.members[*member].id);
            record.is_some_and(|record| record.keys.iter().map(|key| Digest(key.0)).eq([*key]))
        })
    })
    .await;
    cluster.equal_states().await;
}

/// Checks each renewed certificate directly. `chaos-tests` has the long version.
#[tokio::test(flavor = "multi_thread")]
async fn certificate_renewal_causes_no_rejection() {
    let tuning = Tuning {
        certificate_life: Duration::from_secs(3),
        ..Tuning::default()
    };
    let cluster = Cluster::start(3, tuning).await;
    let leader = cluster.leader().await;
    let term = cluster.members[leader].node().status().term;
    let mut seen = cluster.members[leader].node().credentials().watch();
    let key = seen.borrow_and_update().key;
    for number in 0..4 {
        let ended = seen.borrow_and_update().not_after;
        tokio::time::timeout(TIMEOUT, seen.changed())
            .await
            .expect("renewed")
            .expect("it runs");
        assert_eq!(seen.borrow().key, key, "the key stays");
        assert!(seen.borrow().not_after > ended);
        let member = &cluster.members[number % 3];
        let write = crate::fixture::write(&format!("key-{number}"), 1);
        member.node().propose(write).await.expect("committed");
        // New connections, with whatever certificate is in use.
        let address: SocketAddr = member.facts.peer_address.parse().expect("an address");
        let name = cluster_name(authority(&member.data_dir).fingerprint());
        let (bytes, error) = probe(
            &address.to_string(),
            &name,
            node_identity(&cluster.members[leader].data_dir),
        )
        .await;
        assert!(bytes > 0, "{error}");
    }
    assert_eq!(cluster.members[leader].node().status().term, term, "no leader was lost");
}
