//! A real ACME server: Pebble, with BIND as its only name server.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::certificate::Certificate;
use crate::named::Named;
use crate::process::Process;
use crate::{Addresses, manifest, program, wait};

/// The external account that Pebble requires.
const KEY_ID: &str = "customer-1";
const HMAC_KEY: &str = "c2VjcmV0IG9mIHRoZSBleHRlcm5hbCBhY2NvdW50ID8-fg";

/// A running Pebble. It rejects some nonces, and has the profiles `default` (90 days) and `short` (15 seconds).
///
/// Even with `PEBBLE_AUTHZREUSE=0` it reuses an account's valid authorization in 1% of orders. A test in which a name must
/// fail validation after it has passed needs a new account.
#[derive(Debug)]
pub struct Pebble {
    /// Authoritative for [`crate::named::ZONE`], and accepts updates.
    pub named: Named,
    /// The port of TLS-ALPN-01 validation.
    pub tls_port: u16,
    /// The port of HTTP-01 validation.
    pub http_port: u16,
    directory: String,
    management: String,
    https: Certificate,
    server: Process,
    folder: TempDir,
}

impl Pebble {
    /// Starts Pebble on the first endpoint address.
    pub fn start(addresses: &Addresses) -> Pebble {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/pebble.sh");
        let binary = program::must(&mut Command::new(script)).trim().to_owned();
        let (ip, folder) = (addresses.endpoint(0), tempfile::tempdir().expect("a directory"));
        let named = Named::accepting_updates();
        let [listen, management] = [(); 2].map(|()| SocketAddr::from((ip, addresses.free_port())));
        let [tls_port, http_port] = [(); 2].map(|()| addresses.free_port());
        let https = https_certificate(&folder, ip);
        let configuration = json!({"pebble": {
            "listenAddress": listen, "managementListenAddress": management,
            "certificate": https.certificate, "privateKey": https.key, "keyAlgorithm": "ecdsa",
            "tlsPort": tls_port, "httpPort": http_port,
            "externalAccountBindingRequired": true, "externalAccountMACKeys": {KEY_ID: HMAC_KEY},
            "profiles": {"default": {"validityPeriod": 90 * 86_400}, "short": {"validityPeriod": 15}},
        }});
        let path = folder.path().join("pebble.json");
        std::fs::write(&path, configuration.to_string()).expect("written");
        // Three rejected nonces in a row fail an order, and its back-off outlasts a test. At 1% that is one request in a million.
        let settings = ["PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_NONCEREJECT=1"];
        let flags = [
            format!("-config={}", path.display()),
            format!("-dnsserver={}", named.address()),
        ];
        let arguments = settings.map(str::to_owned).into_iter().chain([binary]).chain(flags);
        let pebble = Pebble {
            named,
            tls_port,
            http_port,
            directory: format!("https://{listen}/dir"),
            management: format!("https://{management}"),
            https,
            server: Process::start("env", arguments),
            folder,
        };
        let root = wait::until("Pebble answers", || {
            let root = pebble
                .curl(&[&pebble.directory])
                .and_then(|_| pebble.manage("/roots/0", &[]));
            root.map_err(|error| format!("{error}\n{}", pebble.server.tail()))
        });
        std::fs::write(pebble.root(), root).expect("written");
        pebble
    }

    /// The Secret with the key of the external account.
    pub fn binding_secret() -> Value {
        shared_key("eab", HMAC_KEY)
    }

    /// An ACMEIssuer for this server, which needs [`Pebble::binding_secret`].
    pub fn issuer(&self, name: &str, solver: &Value) -> Value {
        let bundle = std::fs::read_to_string(&self.https.certificate).expect("openssl wrote it");
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ACMEIssuer", "metadata": {"name": name},
            "spec": {
                "server": self.directory, "caBundle": bundle, "termsOfServiceAgreed": true, "email": "ops@example.test",
                "externalAccountBinding": {"keyID": KEY_ID, "secretName": "eab"},
                "profile": "default", "solver": solver,
            },
        })
    }

    /// A certbot command that orders a certificate for `name` from this server, and keeps its files in `folder`.
    pub fn certbot(&self, folder: &std::path::Path, name: &str) -> Command {
        let mut certbot = program::command("certbot");
        certbot.env("REQUESTS_CA_BUNDLE", &self.https.certificate);
        certbot.args([
            "certonly",
            "--non-interactive",
            "--agree-tos",
            "--email",
            "ops@example.test",
        ]);
        certbot.args([
            "--server",
            &self.directory,
            "--eab-kid",
            KEY_ID,
            "--eab-hmac-key",
            HMAC_KEY,
            "--domain",
            name,
        ]);
        for flag in ["--config-dir", "--work-dir", "--logs-dir"] {
            certbot.arg(flag).arg(folder);
        }
        certbot
    }

    /// The file with the root of the issued certificates.
    pub fn root(&self) -> PathBuf {
        self.folder.path().join("root.pem")
    }

    /// How many lines of its log contain `text`.
    pub fn logged(&self, text: &str) -> usize {
        self.server.output().iter().filter(|line| line.contains(text)).count()
    }

    /// Sets the renewal window of a PEM certificate.
    pub fn suggest(&self, certificate: &str, window: &Value) {
        let response = json!({"suggestedWindow": window}).to_string();
        let body = json!({"certificate": certificate, "ariResponse": response}).to_string();
        self.manage("/set-renewal-info/", &["--data", &body])
            .expect("the window is set");
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
    }

    fn manage(&self, path: &str, arguments: &[&str]) -> Result<String, String> {
        let url = format!("{}{path}", self.management);
        self.curl(&[arguments, &[url.as_str()]].concat())
    }

    fn curl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut curl = program::command("curl");
        curl.args(["--fail", "--silent", "--show-error", "--cacert"]);
        program::run(curl.arg(&self.https.certificate).args(arguments))
    }
}

/// A Secret with a key for an ACMEIssuer.
pub fn shared_key(name: &str, key: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": manifest::NAMESPACE},
        "stringData": {"secret": key},
    })
}

fn https_certificate(folder: &TempDir, ip: Ipv4Addr) -> Certificate {
    let commands = format!(
        "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=pebble \
         -addext subjectAltName=IP:{ip} -addext basicConstraints=critical,CA:FALSE -keyout $N.key -out $N.crt"
    );
    Certificate::by_commands(folder.path(), "https", &commands)
}
