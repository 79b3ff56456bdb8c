//! HTTP/3 downloads with ngtcp2 and aioquic, proxied and with NAT.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::process::Process;
use serde_json::json;

use super::fixture::{QUIC, connect, expose, peers, record_peers, settled_session, single_stack, wait_replicated};
use crate::tls::quic::fixture::{Client, Server, python};
use crate::tls::quic::http3::{self, Nat};

const FILE_BYTES: usize = 2 << 20;
const AIOQUIC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/forwarding/quic/http3.py");

/// A route with a server of one implementation in each endpoint box.
struct Service {
    is_ngtcp2: bool,
    is_nat: bool,
    port: u16,
    _servers: [Process; 3],
}

struct Download {
    service: Service,
    nat: Nat,
    client: Process,
    file: PathBuf,
}

impl Service {
    fn start(site: &Site, (is_ngtcp2, is_nat): (bool, bool), certificate: &Certificate, root: &Path) -> Service {
        let port = site.ports();
        let (chain, key, directory) = (
            certificate.certificate.display(),
            certificate.key.display(),
            root.display(),
        );
        let serve = |address: SocketAddr| match is_ngtcp2 {
            true => http3::serve(address, certificate, root),
            false => {
                let (python, ip) = (python(), address.ip());
                Process::start_shell(&format!(
                    "{python} {AIOQUIC} serve {ip} {port} {chain} {key} {directory}/file"
                ))
            }
        };
        let servers = ENDPOINTS.map(|number| site.lab.inside(number, || serve(endpoint(site, number, port))));
        let endpoints = ENDPOINTS.map(|number| endpoint(site, number, port));
        let policy = json!({"forwarding": {"mode": if is_nat { "NAT" } else { "Proxy" }}});
        expose(site, (QUIC, port), &[("localhost", &endpoints)], &policy);
        Service {
            is_ngtcp2,
            is_nat,
            port,
            _servers: servers,
        }
    }

    fn listener(&self, site: &Site) -> SocketAddr {
        SocketAddr::new(site.addresses[IPV4], self.port)
    }

    fn peers(&self, site: &Site) -> BTreeSet<SocketAddr> {
        let of_box = |number| peers(site, number, endpoint(site, number, self.port));
        ENDPOINTS.into_iter().flat_map(of_box).collect()
    }
}

impl Download {
    /// Downloads half of the file, with a rebinding on the way.
    fn start(site: &Site, service: Service, directory: &Path) -> Download {
        let saved = directory.join(service.port.to_string());
        std::fs::create_dir(&saved).expect("a directory");
        let (home, listener) = (site.host(OUTSIDE)[IPV4], service.listener(site));
        let mut nat = Nat::new(home, listener);
        let client = match service.is_ngtcp2 {
            true => http3::download(nat.address(), &saved),
            false => {
                let (python, port, saved) = (python(), nat.address().port(), saved.display());
                Process::start_shell(&format!("{python} {AIOQUIC} download {home} {port} {saved}/file"))
            }
        };
        let relay_until = |nat: &mut Nat, bytes: usize| {
            nat.relay(|downloaded, waiting| waiting && downloaded > bytes);
            let socket = nat.outside.local_addr().expect("bound").to_string();
            let session = settled_session(site, &socket, Some("localhost"));
            assert_eq!(session["spec"]["forwarding"] == "NAT", service.is_nat, "{session}");
        };
        relay_until(&mut nat, FILE_BYTES / 8);
        relay_until(&mut nat, FILE_BYTES / 4);
        nat.outside = Nat::outside(home, listener);
        relay_until(&mut nat, FILE_BYTES / 2);
        Download {
            service,
            nat,
            client,
            file: saved.join("file"),
        }
    }
}

fn endpoint(site: &Site, number: u8, port: u16) -> SocketAddr {
    SocketAddr::new(site.backend_host(number)[IPV4], port)
}

pub(crate) fn http3_survives_rebinding_and_power_cut(site: &mut Site) {
    single_stack(site, IPV4);
    let folder = tempfile::tempdir().expect("a directory");
    let (directory, certificate) = (folder.path(), Certificate::make(folder.path(), "example.test"));
    let content: Vec<u8> = (0u32..).flat_map(u32::to_be_bytes).take(FILE_BYTES).collect();
    std::fs::write(directory.join("file"), &content).expect("written");
    record_peers(site);
    let variants = [(true, true), (true, false), (false, true), (false, false)];
    let services = variants.map(|variant| Service::start(site, variant, &certificate, directory));

    // A connection in mode Auto shows when a node is ready.
    let (number, listener) = (ENDPOINTS[0], SocketAddr::new(site.addresses[IPV4], site.ports()));
    let server = (site.lab).inside(number, || {
        Server::start(site.backend_host(number)[IPV4], &certificate, "s")
    });
    let route = expose(
        site,
        (QUIC, listener.port()),
        &[("auto.test", &[server.address])],
        &json!({}),
    );
    site.wait_for_members();
    site.gather_on(1);
    (site.lab.api(1)).wait_parent_condition(&route, "guideway.dev/SurvivesNodeLoss", "True", "NAT");
    let mut client = Client::start();
    connect(site, &mut client, "auto", listener, Some("auto.test"));

    let downloads = services.map(|service| Download::start(site, service, directory));
    wait_replicated(site);
    let before = downloads.each_ref().map(|download| download.service.peers(site));
    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    assert_eq!(client.run("ask auto"), "s");

    for (mut download, before) in downloads.into_iter().zip(before) {
        download.nat.relay(|_, _| download.client.exited().is_some());
        let is_intact = std::fs::read(&download.file).is_ok_and(|file| file == content);
        assert!(is_intact, "{}", download.client.tail());
        let after = download.service.peers(site);
        if download.service.is_nat {
            assert_eq!(after, before, "the failover has changed the source");
            assert!(
                after.len() >= 2 && after.iter().all(|peer| peer.ip() == listener.ip()),
                "{after:?}"
            );
        } else {
            assert_eq!(
                after.len(),
                before.len() + 1,
                "another node proxies from its own address"
            );
        }
    }
}
