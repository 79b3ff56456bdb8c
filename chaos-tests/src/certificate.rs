//! Certificates made by openssl.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::{manifest, program};

/// A certificate and its key, in PEM files.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The certificate, which is also the trust anchor.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl Certificate {
    /// Creates a self-signed certificate for a DNS name in `folder`.
    pub fn make(folder: &Path, name: &str) -> Certificate {
        let made = Certificate {
            certificate: folder.join(format!("{name}.crt")),
            key: folder.join(format!("{name}.key")),
        };
        program::must(
            program::command("openssl")
                .args(["req", "-x509", "-nodes", "-days", "2", "-newkey", "ec"])
                .args(["-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj"])
                .arg(format!("/CN={name}"))
                .arg("-addext")
                .arg(format!("subjectAltName=DNS:{name}"))
                // Some clients reject a server certificate with CA:TRUE.
                .args(["-addext", "basicConstraints=critical,CA:FALSE"])
                .arg("-keyout")
                .arg(&made.key)
                .arg("-out")
                .arg(&made.certificate),
        );
        made
    }
}

impl Certificate {
    /// Runs shell commands in `folder` that write `NAME.crt` and `NAME.key`; they find the name in `$N`.
    pub fn by_commands(folder: &Path, name: &str, commands: &str) -> Certificate {
        program::must(
            program::command("sh")
                .args(["-ec", commands])
                .env("N", name)
                .current_dir(folder),
        );
        Certificate {
            certificate: folder.join(format!("{name}.crt")),
            key: folder.join(format!("{name}.key")),
        }
    }

    /// A TLS Secret with the certificate and key.
    pub fn secret(&self, name: &str) -> Value {
        manifest::tls_secret(name, &read(&self.certificate), &read(&self.key))
    }

    /// A ConfigMap with the certificate as `ca.crt`.
    pub fn ca_config_map(&self, name: &str) -> Value {
        let mut map = manifest::config_map(name, "");
        map["data"] = json!({"ca.crt": read(&self.certificate)});
        map
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).expect("openssl wrote it")
}
