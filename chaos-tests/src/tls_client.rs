//! A TLS client: `openssl s_client`.

use std::net::SocketAddr;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, wait};

/// The arguments of `s_client` and `s_server` that present a certificate.
pub fn presenting(certificate: &Certificate) -> Vec<String> {
    let (chain, key) = (certificate.certificate.display(), certificate.key.display());
    vec![
        "-cert".to_owned(),
        chain.to_string(),
        "-key".to_owned(),
        key.to_string(),
    ]
}

/// Whether the server sends the line `label` after a handshake with these arguments. The handshake alone does not tell,
/// since in TLS 1.3 a client finishes before its certificate is verified.
pub fn is_greeted(server: SocketAddr, label: &str, arguments: &[&str], certificate: Option<&Certificate>) -> bool {
    let fixed = ["s_client", "-quiet", "-connect", &server.to_string()].map(str::to_owned);
    let all = (fixed.into_iter())
        .chain(arguments.iter().map(|argument| (*argument).to_owned()))
        .chain(certificate.into_iter().flat_map(presenting));
    let mut client = Process::start(program::find("openssl"), all);
    wait::until("the label or a close", || {
        let is_over = client.exited().is_some();
        let is_greeted = client.output().iter().any(|line| line == label);
        if is_greeted || is_over {
            Ok(is_greeted)
        } else {
            Err(client.tail())
        }
    })
}
