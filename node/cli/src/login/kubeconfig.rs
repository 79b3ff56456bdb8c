//! The kubeconfig that `guideway login` writes. It holds no token: its user runs this binary as a credential plugin.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use guideway_client::token_cache::PLUGIN_COMMAND;
use guideway_system::private_file::write_private_bytes;
use serde_json::{Value, json};

use super::{LoginError, file_error};

/// The version of the credential plugin protocol.
pub(super) const EXEC_VERSION: &str = "client.authentication.k8s.io/v1";

/// The name of the cluster, the user and the context.
const NAME: &str = "guideway";

/// The absolute path of the kubeconfig.
pub(super) fn path(named: Option<&Path>) -> Result<PathBuf, LoginError> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let current = variable("KUBECONFIG").and_then(|paths| std::env::split_paths(&paths).next());
    let default = || {
        let home = || Some(Path::new(&variable("HOME")?).join(".config"));
        let directory = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?;
        Some(directory.join("guideway/kubeconfig"))
    };
    let path = named.map(Path::to_owned).or(current.filter(|path| is_from_login(path)));
    let path = path.or_else(default).ok_or(LoginError::Missing("--kubeconfig"))?;
    std::path::absolute(&path).map_err(|source| file_error(&path, source))
}

/// The token cache that belongs to a kubeconfig.
pub(super) fn cache_path(kubeconfig: &Path) -> PathBuf {
    let mut name = kubeconfig.as_os_str().to_owned();
    name.push(".oidc.json");
    PathBuf::from(name)
}

/// Refuses a file with other credentials, which might be the user's only copy.
pub(super) fn check_replaceable(path: &Path) -> Result<(), LoginError> {
    let has_content = path.metadata().is_ok_and(|metadata| metadata.len() > 0);
    if has_content && !is_from_login(path) {
        return Err(LoginError::ForeignKubeconfig(path.to_owned()));
    }
    Ok(())
}

/// Writes the kubeconfig, and keeps the namespace that the user may have chosen in it.
pub(super) fn write(path: &Path, server: &str, authority_pem: &str) -> Result<(), LoginError> {
    let written = || -> io::Result<()> {
        let user = json!({"exec": {
            "apiVersion": EXEC_VERSION,
            "command": std::env::current_exe()?.to_string_lossy(),
            "args": [PLUGIN_COMMAND, cache_path(path).to_string_lossy()],
            "interactiveMode": "Never",
        }});
        let mut config = config(server, authority_pem, &user);
        let old = parse(path).unwrap_or_default();
        if let Some(namespace) = old["contexts"][0]["context"].get("namespace") {
            config["contexts"][0]["context"]["namespace"] = namespace.clone();
        }
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        write_private_bytes(path, format!("{config:#}\n").as_bytes())
    };
    written().map_err(|source| file_error(path, source))
}

/// The text of a kubeconfig with one context. JSON is valid YAML.
pub(super) fn render(server: &str, authority_pem: &str, user: &Value) -> String {
    format!("{:#}\n", config(server, authority_pem, user))
}

fn config(server: &str, authority_pem: &str, user: &Value) -> Value {
    let cluster = json!({"server": server, "certificate-authority-data": BASE64_STANDARD.encode(authority_pem)});
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": NAME, "cluster": cluster}],
        "users": [{"name": NAME, "user": user}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": NAME, "namespace": "default"}}],
        "current-context": NAME,
    })
}

/// Whether the file has nothing but one cluster and the credential plugin.
fn is_from_login(path: &Path) -> bool {
    parse(path).is_some_and(|config| {
        let is_single = |list: &str| config[list].as_array().is_some_and(|entries| entries.len() == 1);
        is_single("clusters") && is_single("users") && config["users"][0]["user"]["exec"]["args"][0] == PLUGIN_COMMAND
    })
}

fn parse(path: &Path) -> Option<Value> {
    serde_saphyr::from_str(&std::fs::read_to_string(path).ok()?).ok()
}
