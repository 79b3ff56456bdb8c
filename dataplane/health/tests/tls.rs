//! TLS probes against real servers, with valid and invalid certificates and without TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_health::{Config, Prober};
use guideway_plan::health::{Check, CheckTarget, Probe, TlsProbe, Trust};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Reached only if the test fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a server with a certificate for `shop.test` and its IP address. Also returns the CA certificate in DER.
async fn server() -> (SocketAddr, Vec<u8>) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&key).expect("a CA").der().to_vec();
    let issuer = Issuer::new(params, key);
    let own = KeyPair::generate().expect("a key");
    let names = vec!["shop.test".to_owned(), "127.0.0.1".to_owned()];
    let certificate = CertificateParams::new(names).expect("parameters");
    let certificate = certificate.signed_by(&own, &issuer).expect("a certificate");
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(own.serialize_der()));
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions");
    let config = config.with_no_client_auth();
    let config = config
        .with_single_cert(vec![certificate.der().clone()], key)
        .expect("a server");
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    stream.read_to_end(&mut Vec::new()).await.ok();
                }
            });
        }
    });
    (address, authority)
}

fn watched(endpoint: SocketAddr, server_name: Option<&str>, trust: Trust) -> CheckTarget {
    let server_name = server_name.map(str::to_owned);
    CheckTarget {
        endpoint,
        check: Arc::new(Check {
            interval_ms: 50,
            timeout_ms: 5000,
            unhealthy_threshold: 1,
            healthy_threshold: 1,
            address: None,
            port: None,
            proxy: None,
            options: Default::default(),
            probe: Probe::Tls(TlsProbe { server_name, trust }),
        }),
    }
}

#[tokio::test]
async fn tls_check_verifies_name_and_issuer() {
    let ((server, authority), (_, other_ca)) = (server().await, server().await);
    let plain = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let plain_address = plain.local_addr().expect("its address");
    tokio::spawn(async move { while plain.accept().await.is_ok() {} });
    let trusted = || Trust::Authorities(vec![authority.clone()]);
    let cases = [
        (watched(server, None, Trust::Anyone), true),
        (watched(server, Some("other.test"), Trust::Anyone), true),
        (watched(server, Some("shop.test"), trusted()), true),
        (watched(server, None, trusted()), true),
        (watched(server, Some("other.test"), trusted()), false),
        (
            watched(server, Some("shop.test"), Trust::Authorities(vec![other_ca])),
            false,
        ),
        (watched(server, Some("shop.test"), Trust::System), false),
        (watched(plain_address, None, Trust::Anyone), false),
    ];
    let prober = Prober::new(Config::default());
    let mut changes = prober.changes();
    prober.set_targets(cases.iter().map(|(target, _)| target));
    let known = async {
        while cases.iter().any(|(target, _)| prober.local_health(target).is_none()) {
            changes.changed().await.expect("the prober is running");
        }
    };
    tokio::select! {
        () = prober.run() => panic!("the prober stopped"),
        known = tokio::time::timeout(TIMEOUT, known) => known.expect("a status before the timeout"),
    }
    for (target, up) in &cases {
        let result = prober.local_health(target).expect("known");
        assert_eq!(result.up, *up, "{target:?}: {result:?}");
    }
}
