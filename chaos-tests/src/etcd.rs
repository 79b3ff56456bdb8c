//! A real etcd, as a server of the gRPC health checking protocol.

use std::net::{SocketAddr, TcpStream};

use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, wait};

/// A running single-member cluster; ends when dropped.
#[derive(Debug)]
pub struct Etcd {
    /// Dropped before its working directory.
    _server: Process,
    _folder: TempDir,
}

impl Etcd {
    /// Serves clients on `address`, over TLS if there is a certificate.
    pub fn start(address: SocketAddr, peer: SocketAddr, certificate: Option<&Certificate>) -> Etcd {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let scheme = if certificate.is_some() { "https" } else { "http" };
        let mut arguments = vec![
            format!("--data-dir={}/data", folder.path().display()),
            format!("--listen-client-urls={scheme}://{address}"),
            format!("--advertise-client-urls={scheme}://{address}"),
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--initial-cluster=default=http://{peer}"),
        ];
        if let Some(certificate) = certificate {
            arguments.push(format!("--cert-file={}", certificate.certificate.display()));
            arguments.push(format!("--key-file={}", certificate.key.display()));
        }
        let mut server = Process::start(program::find("etcd"), arguments);
        wait::until("etcd listens", || {
            assert!(server.exited().is_none(), "etcd ended:\n{}", server.tail());
            TcpStream::connect(address).map(drop).map_err(|error| error.to_string())
        });
        Etcd {
            _server: server,
            _folder: folder,
        }
    }
}
