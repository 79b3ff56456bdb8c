//! A TLS server with a certificate of its own: `openssl s_server`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, wait};

/// A running server that answers each request with a page; ends when dropped.
#[derive(Debug)]
pub struct TlsServer {
    address: SocketAddr,
    _server: Process,
}

impl TlsServer {
    /// Serves on a port of `address`.
    pub fn start(address: Ipv4Addr, port: u16, certificate: &Certificate) -> TlsServer {
        TlsServer::start_with(address, port, certificate, &[])
    }

    /// [`TlsServer::start`] with more arguments.
    pub fn start_with(address: Ipv4Addr, port: u16, certificate: &Certificate, more: &[&str]) -> TlsServer {
        let address = SocketAddr::from((address, port));
        let arguments = [
            "s_server".to_owned(),
            "-quiet".to_owned(),
            "-www".to_owned(),
            "-accept".to_owned(),
            address.to_string(),
            "-cert".to_owned(),
            certificate.certificate.display().to_string(),
            "-key".to_owned(),
            certificate.key.display().to_string(),
        ];
        let arguments = arguments.into_iter().chain(more.iter().map(|more| (*more).to_owned()));
        let mut server = Process::start(program::find("openssl"), arguments);
        wait::until("openssl s_server accepts", || {
            assert!(server.exited().is_none(), "s_server ended:\n{}", server.tail());
            TcpStream::connect(address).map(drop).map_err(|error| error.to_string())
        });
        TlsServer {
            address,
            _server: server,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Connects with `openssl s_client` and these arguments, and returns the server certificate's subject.
pub fn subject(server: SocketAddr, arguments: &[&str]) -> Result<String, String> {
    let mut client = program::command("openssl");
    client
        .args(["s_client", "-connect", &server.to_string()])
        .args(arguments);
    let said = program::run(&mut client)?;
    said.lines()
        .find_map(|line| line.trim().strip_prefix("subject="))
        .map(|subject| subject.replace(' ', ""))
        .ok_or(said)
}

/// Sends `first` and a plaintext request, and returns the page of the [`TlsServer`] behind `listener`.
pub fn page(listener: SocketAddr, first: &str) -> Result<String, String> {
    let mut stream = TcpStream::connect(listener).map_err(|error| error.to_string())?;
    let mut answer = Vec::new();
    let result = (stream.set_read_timeout(Some(wait::DEADLINE)))
        .and_then(|()| stream.write_all(format!("{first}GET / HTTP/1.0\r\n\r\n").as_bytes()))
        .and_then(|()| stream.read_to_end(&mut answer));
    let answer = String::from_utf8_lossy(&answer).into_owned();
    if answer.starts_with("HTTP/1.0 200") {
        Ok(answer)
    } else {
        Err(format!("{result:?}: {answer:?}"))
    }
}
