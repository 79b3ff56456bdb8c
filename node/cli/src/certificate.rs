//! `guideway certificate set`: stores a certificate chain and its key in a Secret.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, Subcommand};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::certificate::{self, InvalidCertificate, ServerCertificate};
use guideway_resources::resource::{Blob, Secret};
use guideway_system::input;
use guideway_wire::change_set::ChangeSetSpec;
use serde_json::json;

use super::expose::dns_label;

const MANAGER: &str = "guideway-certificate";

/// The API's limit for a Secret.
const MAX_FILE_MIB: u64 = 1;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Create or renew a certificate for `expose --certificate`; new connections use it at once
    Set(SetArgs),
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// Name of the Secret
    name: String,
    /// PEM file with the certificate, followed by its intermediates. It may contain the key too
    #[arg(long, value_name = "FILE")]
    cert: PathBuf,
    /// PEM file with the private key, without a passphrase. Default: the file of --cert
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Namespace of the Secret
    #[arg(short, long, default_value = "default", value_parser = dns_label)]
    namespace: String,
    /// Store it even if the clients of a service that uses the Secret would reject it
    #[arg(long)]
    force: bool,
}

/// Why a certificate was not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error("cannot read {} as a PEM file: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{0}. Nothing was changed")]
    Invalid(String),
}

pub(super) async fn execute(client: &Client, Task::Set(args): &Task) -> Result<String, CertificateError> {
    let ServerCertificate { chain, key, .. } = read(args)?;
    // The Secret's certificate is public, so it must not get the key of a combined file.
    let chain = String::from_iter(chain.iter().map(|der| pem(der)));
    let data = json!({
        Secret::TLS_CERTIFICATE: BASE64_STANDARD.encode(chain),
        Secret::TLS_PRIVATE_KEY: BASE64_STANDARD.encode(key),
    });
    let metadata = json!({"name": args.name, "namespace": args.namespace});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": Secret::TLS, "data": data});
    let spec = ChangeSetSpec {
        objects: json!([secret]),
        ..ChangeSetSpec::default()
    };
    let path = format!(
        "{GROUP}/namespaces/{}/changesets?fieldManager={MANAGER}&force=true&ignoreProblems={}",
        args.namespace, args.force
    );
    let applied = client::change_set::submit(client, &path, "certificate", &spec, &[String::new()]).await?;
    client::warn(&applied.warnings);
    Ok(String::from_iter(
        applied
            .objects()
            .map(|(result, _)| format!("secret/{} {result}\n", args.name)),
    ))
}

/// Reads the files, and validates them as a listener would.
fn read(args: &SetArgs) -> Result<ServerCertificate, CertificateError> {
    let key_file = args.key.as_ref().unwrap_or(&args.cert);
    let chain = read_file(&args.cert)?;
    // A pipe can be read only once.
    let key = args.key.as_deref().map_or_else(|| Ok(chain.clone()), read_file)?;
    let secret = Secret {
        secret_type: Secret::TLS.to_owned(),
        data: [
            (Secret::TLS_CERTIFICATE.to_owned(), chain),
            (Secret::TLS_PRIVATE_KEY.to_owned(), key),
        ]
        .into(),
        ..Secret::default()
    };
    let (cert, key) = (args.cert.display(), key_file.display());
    certificate::of_new_secret(&secret).map_err(|error| {
        CertificateError::Invalid(match error {
            InvalidCertificate::Chain { problem } => format!("{cert} {problem}"),
            InvalidCertificate::Key { problem } if args.key.is_none() => {
                format!("{cert} {problem}. If the key is in a file of its own, name that with --key")
            }
            InvalidCertificate::Key { problem } => format!("{key} {problem}"),
            InvalidCertificate::KeyOfAnother => format!(
                "the key in {key} is not that of the first certificate in {cert}; the site's own certificate must come first"
            ),
            other @ InvalidCertificate::WrongType { .. } => other.to_string(),
        })
    })
}

fn read_file(path: &Path) -> Result<Blob, CertificateError> {
    let text = File::open(path).and_then(|file| input::read_text(file, MAX_FILE_MIB));
    let text = text.map_err(|source| CertificateError::Read {
        path: path.to_owned(),
        source,
    })?;
    Ok(Blob(text.into_bytes()))
}

fn pem(der: &[u8]) -> String {
    let lines = Vec::from_iter(der.chunks(48).map(|line| BASE64_STANDARD.encode(line)));
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}
