//! Checks kubeconfigs. One comes from a Secret, so it must not make a node run a program or read a file.

use serde_json::{Value, json};

/// Fields that are refused, by section, each with the remedy.
const REFUSED: [(&str, &str, &str); 7] = [
    ("user", "exec", USE_TOKEN),
    ("user", "auth-provider", USE_TOKEN),
    ("user", "tokenFile", "put the token in the field token"),
    ("user", "client-certificate", FLATTEN),
    ("user", "client-key", FLATTEN),
    ("cluster", "certificate-authority", FLATTEN),
    ("cluster", "proxy-url", "the nodes must reach the API server directly"),
];
const USE_TOKEN: &str = "use the token of the ServiceAccount from `guideway kubernetes manifest`";
const FLATTEN: &str = "embed the file with `kubectl config view --minify --flatten`";

/// Why a kubeconfig cannot be used. No variant quotes the file, which holds credentials.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KubeconfigError {
    /// It cannot be parsed.
    #[error("the kubeconfig is not valid YAML")]
    Syntax,
    /// The current context, its cluster or its user is not defined.
    #[error("the kubeconfig has no {0} for its current-context; select one with `kubectl config use-context`")]
    Missing(&'static str),
    /// The server is not a URL.
    #[error("the kubeconfig's cluster.server must be a URL such as https://192.0.2.10:6443")]
    Server,
    /// It has a field that is not allowed.
    #[error("the kubeconfig sets {section}.{field}, which is not allowed; {remedy}")]
    Refused {
        /// `user` or `cluster`.
        section: &'static str,
        /// The field.
        field: &'static str,
        /// The suggested alternative.
        remedy: &'static str,
    },
}

/// The current context of a kubeconfig, as a kubeconfig in JSON.
///
/// # Errors
/// It is incomplete, or uses a credential plugin, a file or a proxy.
pub fn minify(text: &str) -> Result<String, KubeconfigError> {
    let file: Value = serde_saphyr::from_str(text).map_err(|_| KubeconfigError::Syntax)?;
    let context = entry(&file, "context", &file["current-context"])?;
    let cluster = entry(&file, "cluster", &context["cluster"])?;
    let user = entry(&file, "user", &context["user"])?;
    for (section, field, remedy) in REFUSED {
        let fields = if section == "user" { user } else { cluster };
        if !fields[field].is_null() {
            return Err(KubeconfigError::Refused { section, field, remedy });
        }
    }
    let server = cluster["server"]
        .as_str()
        .and_then(|url| url.parse::<hyper::Uri>().ok());
    if !server.is_some_and(|url| matches!(url.scheme_str(), Some("https" | "http"))) {
        return Err(KubeconfigError::Server);
    }
    let minified = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "source",
        "contexts": [{"name": "source", "context": {"cluster": "source", "user": "source"}}],
        "clusters": [{"name": "source", "cluster": cluster}],
        "users": [{"name": "source", "user": user}],
    });
    Ok(minified.to_string())
}

fn entry<'a>(file: &'a Value, section: &'static str, name: &Value) -> Result<&'a Value, KubeconfigError> {
    let mut entries = file[format!("{section}s")].as_array().into_iter().flatten();
    let found = entries.find(|entry| name.is_string() && entry["name"] == *name);
    let fields = found.map(|entry| &entry[section]).filter(|fields| fields.is_object());
    fields.ok_or(KubeconfigError::Missing(section))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Value {
        json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:6443"}}],
            "users": [{"name": "u", "user": {"token": "wanted"}}, {"name": "admin", "user": {"token": "unrelated"}}],
        })
    }

    #[test]
    fn only_the_current_context_is_kept() {
        let kept = minify(&file().to_string()).expect("valid");
        assert!(kept.contains("wanted") && !kept.contains("unrelated"), "{kept}");
        assert_eq!(minify(&kept).as_ref(), Ok(&kept));
    }

    #[test]
    fn programs_files_and_proxies_are_refused() {
        for (section, field, remedy) in REFUSED {
            let mut file = file();
            file[format!("{section}s")][0][section][field] = json!("x");
            assert_eq!(
                minify(&file.to_string()),
                Err(KubeconfigError::Refused { section, field, remedy })
            );
        }
        assert_eq!(minify("{}"), Err(KubeconfigError::Missing("context")));
        assert_eq!(minify("token: [secret"), Err(KubeconfigError::Syntax));
    }
}
