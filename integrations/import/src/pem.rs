//! Secrets and ConfigMaps from the PEM files that a configuration names.

use guideway_resources::resource::{BackendTlsValidation, LocalObjectReference, ReferentReference};
use serde_json::json;

use crate::manifest::Manifest;
use crate::report::{Problem, Report};

/// Adds the Secret for a certificate chain, and returns its name. The private key is in the first of `key_paths` that has one.
pub(crate) fn secret(
    report: &Report<'_>,
    line: usize,
    path: &str,
    key_paths: &[&str],
    objects: &mut Vec<Manifest>,
) -> Result<String, Problem> {
    let chain = read(report, line, path, "CERTIFICATE")?;
    let keys = key_paths.iter().map(|path| read(report, line, path, "PRIVATE KEY"));
    let key = keys.reduce(|first, next| first.or_else(|missing| next.map_err(|_| missing)));
    let key = key.unwrap_or_else(|| Err(Problem::new(line, format!("{path} needs a private key"))))?;
    let name = report.name("Secret", path, stem(path));
    let data = json!({ "tls.crt": chain, "tls.key": key });
    objects.push(Manifest::secret(&name, "kubernetes.io/tls", data));
    report.warn_once(
        line,
        format!("the Secret {name} has the private key of {path}; protect the output"),
    );
    Ok(name)
}

/// Adds the ConfigMap for CA certificates (key `ca.crt`) or revocation lists (`ca.crl`), and returns a reference to it.
pub(crate) fn config_map(
    report: &Report<'_>,
    line: usize,
    path: &str,
    key: &str,
    objects: &mut Vec<Manifest>,
) -> Result<ReferentReference, Problem> {
    let pem = read(
        report,
        line,
        path,
        if key == "ca.crl" { "X509 CRL" } else { "CERTIFICATE" },
    )?;
    let name = report.name("ConfigMap", &format!("{key} {path}"), stem(path));
    objects.push(Manifest::config_map(&name, json!({ key: pem })));
    Ok(ReferentReference {
        group: String::new(),
        kind: "ConfigMap".to_owned(),
        name,
        namespace: None,
    })
}

/// Verifies an endpoint's certificate against the CA certificates of a ConfigMap, or else against those of the system.
pub(crate) fn validation(hostname: &str, authority: Option<ReferentReference>) -> BackendTlsValidation {
    let local = |ReferentReference { group, kind, name, .. }| LocalObjectReference { group, kind, name };
    BackendTlsValidation {
        hostname: hostname.to_ascii_lowercase(),
        well_known_ca_certificates: authority.is_none().then(|| "System".to_owned()),
        ca_certificate_refs: authority.into_iter().map(local).collect(),
        subject_alt_names: Vec::new(),
    }
}

pub(crate) fn read(report: &Report<'_>, line: usize, path: &str, label: &str) -> Result<String, Problem> {
    let text = report
        .read(path)
        .map_err(|error| format!("{error}; run the import where the file is readable"));
    text.and_then(|text| blocks(path, &text, label))
        .map_err(|message| Problem::new(line, message))
}

fn stem(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// The PEM blocks whose label ends with `label`, and nothing else of the file.
fn blocks(path: &str, text: &str, label: &str) -> Result<String, String> {
    let (mut found, mut is_inside) = (String::new(), false);
    let end = format!("{label}-----");
    // Concatenated files may lack a line break between two blocks.
    for line in text.replace("----------", "-----\n-----").lines().map(str::trim) {
        if line.starts_with("-----BEGIN ") {
            is_inside = line.ends_with(&end);
        }
        if is_inside {
            found += line;
            found.push('\n');
        }
        is_inside &= !line.starts_with("-----END ");
    }
    if found.is_empty() {
        return Err(format!("{path} has no PEM block {label}"));
    }
    Ok(found)
}
