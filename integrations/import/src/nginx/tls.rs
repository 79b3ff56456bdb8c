//! TLS termination and re-encryption.

use guideway_resources::resource::ClientCertificate;

use super::Scope;
use crate::openssl::Choices;
use crate::pem;
use crate::report::Problem;
use crate::service::{Backend, Listener, Protocol};
use crate::tree::Node;
use crate::units::HOUR_MS;

pub(super) fn terminate(scope: &Scope<'_>, line: usize, listener: &mut Listener) -> Result<(), Problem> {
    let (certificates, keys) = (scope.all("ssl_certificate"), scope.all("ssl_certificate_key"));
    if certificates.is_empty() || certificates.len() != keys.len() {
        return Err(Problem::new(
            line,
            "`ssl` needs `ssl_certificate` and `ssl_certificate_key` in pairs",
        ));
    }
    if let Some(file) = certificates.iter().chain(&keys).find(|file| file.value().contains('$')) {
        let message = format!(
            "a variable chooses the certificate in `{}`; name each file in a directive of its own, and Guideway chooses by the server name",
            file.name()
        );
        return Err(Problem::new(file.line, message));
    }
    listener.policy.tls = choices(scope, "ssl", line).for_clients(scope.report)?;
    let mut secrets = Vec::new();
    for (certificate, key) in certificates.into_iter().zip(keys) {
        let name = pem::secret(
            scope.report,
            certificate.line,
            certificate.value(),
            &[key.value()],
            &mut listener.objects,
        )?;
        secrets.push(name);
    }
    listener.protocol = Protocol::Terminate(secrets);
    listener.policy.timeout.tls.handshake_timeout = Some(scope.duration("ssl_handshake_timeout", "60s", HOUR_MS)?);
    if let Some(alpn) = scope.last("ssl_alpn") {
        listener.policy.tls.alpn_protocols = alpn.args().into_iter().map(str::to_owned).collect();
    }
    let Some(verify) = scope.last("ssl_verify_client").filter(|verify| verify.value() != "off") else {
        return Ok(());
    };
    let ("on" | "optional", Some(authority)) = (verify.value(), scope.last("ssl_client_certificate")) else {
        return Err(Problem::access(verify.line, "this `ssl_verify_client`"));
    };
    check_depth(scope, "ssl_verify_depth")?;
    let mut reference =
        |file: &Node, key: &str| pem::config_map(scope.report, file.line, file.value(), key, &mut listener.objects);
    listener.policy.client_certificate = Some(ClientCertificate {
        optional: verify.value() == "optional",
        ca_certificate_refs: vec![reference(authority, "ca.crt")?],
        crl_refs: Vec::from_iter(
            scope
                .last("ssl_crl")
                .map(|list| reference(list, "ca.crl"))
                .transpose()?,
        ),
    });
    Ok(())
}

pub(super) fn reencrypt(scope: &Scope<'_>, target: &str, backend: &mut Backend) -> Result<(), Problem> {
    let Some(ssl) = scope.last("proxy_ssl").filter(|_| scope.is_on("proxy_ssl")) else {
        return Ok(());
    };
    if let Some(file) = scope.last("proxy_ssl_certificate").or(scope.last("proxy_ssl_crl")) {
        return Err(Problem::access(file.line, &format!("`{}`", file.name())));
    }
    let Some(authority) = scope
        .last("proxy_ssl_trusted_certificate")
        .filter(|_| scope.is_on("proxy_ssl_verify"))
    else {
        let message =
            "Guideway always verifies a TLS endpoint; set `proxy_ssl_verify on` and `proxy_ssl_trusted_certificate`";
        return Err(Problem::new(ssl.line, message));
    };
    choices(scope, "proxy_ssl", ssl.line).check_for_endpoints()?;
    check_depth(scope, "proxy_ssl_verify_depth")?;
    let hostname = scope
        .last("proxy_ssl_name")
        .map_or(target.split(':').next().unwrap_or(target), Node::value);
    let reference = pem::config_map(
        scope.report,
        authority.line,
        authority.value(),
        "ca.crt",
        &mut backend.objects,
    )?;
    backend.tls = Some(pem::validation(hostname, Some(reference)));
    Ok(())
}

/// The versions, ciphers and curves of the directives with this prefix.
fn choices<'a>(scope: &Scope<'a>, prefix: &str, line: usize) -> Choices<'a> {
    let find = |name: &str| scope.last(&format!("{prefix}_{name}"));
    let has = |version: &str| find("protocols").is_none_or(|found| found.args().contains(&version));
    Choices {
        line,
        has_tls_12: has("TLSv1.2"),
        has_tls_13: has("TLSv1.3"),
        ciphers: find("ciphers").map(Node::value),
        suites: None,
        curves: find("ecdh_curve").map(Node::value),
    }
}

fn check_depth(scope: &Scope<'_>, name: &str) -> Result<(), Problem> {
    scope.last(name).map_or(Ok(()), |found| {
        let message = format!("Guideway accepts a valid chain of any length; remove `{name}`");
        Err(Problem::new(found.line, message))
    })
}
