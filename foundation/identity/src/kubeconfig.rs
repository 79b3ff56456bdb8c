//! Kubeconfig files for kubectl and the Guideway CLI.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// One node's API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeconfigServer {
    /// Name of its cluster entry and context.
    pub name: String,
    /// URL of its API.
    pub url: String,
}

/// Renders a YAML kubeconfig with a cluster and a context per server, all with the same CA and user. The first context
/// is the current one.
///
/// The result contains the user's private key, so write it with owner-only permissions.
pub fn kubeconfig(
    servers: &[KubeconfigServer],
    user: &str,
    authority_pem: &str,
    certificate_pem: &str,
    key_pem: &str,
) -> String {
    let authority = BASE64_STANDARD.encode(authority_pem);
    let mut text = String::from("apiVersion: v1\nkind: Config\nclusters:\n");
    for KubeconfigServer { name, url } in servers {
        let (name, url) = (quoted(name), quoted(url));
        text +=
            &format!("- name: {name}\n  cluster:\n    server: {url}\n    certificate-authority-data: {authority}\n");
    }
    text += &format!(
        "users:\n- name: {}\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\ncontexts:\n",
        quoted(user),
        BASE64_STANDARD.encode(certificate_pem),
        BASE64_STANDARD.encode(key_pem),
    );
    for KubeconfigServer { name, .. } in servers {
        let (name, user) = (quoted(name), quoted(user));
        text += &format!("- name: {name}\n  context:\n    cluster: {name}\n    user: {user}\n    namespace: default\n");
    }
    if let Some(first) = servers.first() {
        text += &format!("current-context: {}\n", quoted(&first.name));
    }
    text
}

/// Replaces the credentials in the output of [`kubeconfig`], keeping its servers and contexts. Returns `None` if it has
/// several users, or clusters with different CAs.
pub fn with_credentials(text: &str, authority_pem: &str, certificate_pem: &str, key_pem: &str) -> Option<String> {
    let mut text = text.to_owned();
    for (field, pem) in [
        (AUTHORITY_FIELD, authority_pem),
        ("client-certificate-data: ", certificate_pem),
        ("client-key-data: ", key_pem),
    ] {
        let old = only_value(&text, field)?;
        text = text.replace(
            &format!("{field}{old}"),
            &format!("{field}{}", BASE64_STANDARD.encode(pem)),
        );
    }
    Some(text)
}

/// Whether a kubeconfig trusts exactly these CAs.
pub fn has_authority(text: &str, authority_pem: &str) -> bool {
    only_value(text, AUTHORITY_FIELD) == Some(&BASE64_STANDARD.encode(authority_pem))
}

const AUTHORITY_FIELD: &str = "certificate-authority-data: ";

/// The value of a field, if it is the same wherever the field occurs.
fn only_value<'a>(text: &'a str, field: &str) -> Option<&'a str> {
    let mut values = text.lines().filter_map(|line| line.trim().strip_prefix(field));
    let first = values.next()?;
    values.all(|value| value == first).then_some(first)
}

/// Quotes as a JSON string, which is always a valid YAML scalar.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubeconfig_lists_servers_and_quotes_values() {
        let server = |name: &str| KubeconfigServer {
            name: name.to_owned(),
            url: format!("https://{name}:7443"),
        };
        let text = kubeconfig(&[server("one"), server("t\"wo: x")], "admin", "CA", "CERT", "KEY");
        assert!(text.contains("- name: \"one\"\n  cluster:\n    server: \"https://one:7443\"\n"));
        assert!(text.contains("    certificate-authority-data: Q0E=\n"), "{text}");
        assert!(
            text.contains("    cluster: \"t\\\"wo: x\"\n    user: \"admin\"\n"),
            "{text}"
        );
        assert!(text.contains("client-certificate-data: Q0VSVA==\n    client-key-data: S0VZ\n"));
        assert!(text.ends_with("current-context: \"one\"\n"));
    }
}
