//! The demo's console messages.

use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use guideway_client::nodes::NodeRow;
use guideway_system::text::columns;
use guideway_system::text::shell::word;

use super::child::{Children, run_arguments};
use super::directory::Directory;
use super::layout::{LISTENER_PORT, Layout};
use super::token::SignIn;

/// The banner for a ready cluster.
pub(super) fn ready(
    layout: &Layout,
    nodes: &[NodeRow],
    kubeconfig: &Path,
    children: &Children,
    sign_in: &SignIn,
    took: Duration,
) -> String {
    let mut rows = vec![["NODE", "PID", "ROLE", "ADDRESS", "API", "METRICS"].map(str::to_owned)];
    for (node, pid) in layout.nodes.iter().zip(children.pids()) {
        let role = nodes
            .iter()
            .find(|row| row.name == node.name)
            .map(|row| guideway_wire::name_of(row.role));
        rows.push([
            node.name.clone(),
            pid.to_string(),
            role.unwrap_or_default(),
            node.address.to_string(),
            node.api(),
            node.metrics(),
        ]);
    }
    let mut text = format!("Ready after {:.1} s.\n\n{}\n", took.as_secs_f64(), dashboard(sign_in));
    text += &columns::aligned(&rows, "  ");
    text += &format!(
        "\nKubeconfig: {}\nData:       {}\n",
        kubeconfig.display(),
        layout.directory().display()
    );
    text
}

/// The dashboard's URL and token.
fn dashboard(sign_in: &SignIn) -> String {
    match &sign_in.url {
        Some(url) => format!(
            "Open the dashboard and sign in with this token. The browser warns once, because it does not trust the \
             demo's CA:\n\n\
             \x20    {url}\n\
             \x20    {}\n",
            sign_in.token
        ),
        None => "This binary was built without the dashboard: run `make ui` and rebuild.\n".to_owned(),
    }
}

/// Suggested commands.
pub(super) fn what_to_try(layout: &Layout, kubeconfig: &Path, children: &Children) -> String {
    let mut text = if layout.listener {
        with_endpoints(layout, kubeconfig, children)
    } else {
        empty(layout, kubeconfig)
    };
    if layout.traffic {
        text += "\nClients are sending traffic to the routes in the namespace \"shop\".\n";
    }
    text += "\nPress Ctrl-C to stop the demo.\n";
    text
}

fn with_endpoints(layout: &Layout, kubeconfig: &Path, children: &Children) -> String {
    let (first, last) = (&layout.nodes[0], &layout.nodes[layout.nodes.len() - 1]);
    let mut text = format!(
        "\n\
         Three things to try:\n\n\
         1. List the configuration with kubectl or any other Kubernetes API client:\n\
         \x20    export KUBECONFIG={kubeconfig}\n\
         \x20    kubectl get gateways,tcproutes,backends\n\n\
         2. Connect through any node a few times and see which endpoint responds:\n\
         \x20    curl http://{first}:{LISTENER_PORT}/\n\
         \x20    nc {last} {LISTENER_PORT}\n\n",
        kubeconfig = word(&kubeconfig.display().to_string()),
        first = first.address,
        last = last.address,
    );
    text += &match children.pids() {
        [victim, _, ..] => format!(
            "3. Kill a node and connect through another:\n\
             \x20    kill -9 {victim}\n\
             \x20    curl http://{}:{LISTENER_PORT}/\n",
            last.address
        ),
        _ => "3. Read the metrics:\n".to_owned() + &format!("     curl {}\n", first.metrics()),
    };
    text
}

fn empty(layout: &Layout, kubeconfig: &Path) -> String {
    let first = &layout.nodes[0];
    format!(
        "\n\
         Nothing is configured yet. To apply your own manifests:\n\n\
         \x20    export KUBECONFIG={}\n\
         \x20    kubectl apply -f FILE\n\
         \x20    guideway status --server {}\n",
        word(&kubeconfig.display().to_string()),
        first.api(),
    )
}

/// Reports a node's exit, with the command that restarts it.
pub(super) fn node_ended(layout: &Layout, index: usize, status: ExitStatus, running: usize) -> String {
    let node = &layout.nodes[index];
    let rest = match running {
        0 => "no node is running".to_owned(),
        1 => "1 node is still running".to_owned(),
        more => format!("{more} nodes are still running"),
    };
    let program = std::env::current_exe().map_or_else(|_| "guideway".to_owned(), |path| path.display().to_string());
    let words: Vec<String> = run_arguments(node).iter().map(|argument| word(argument)).collect();
    format!(
        "\n{} exited ({status}); {rest}. Its log is {}. To restart it:\n  {} {}\n",
        node.name,
        node.log_file().display(),
        word(&program),
        words.join(" "),
    )
}

/// The shutdown message.
pub(super) fn gone(directory: &Directory) -> String {
    if directory.is_temporary() {
        "All nodes stopped; the demo's directory was removed.\n".to_owned()
    } else if directory.holds_cluster() {
        format!(
            "All nodes stopped; their data remains in {}. Run the same command to resume.\n",
            directory.path().display()
        )
    } else {
        format!(
            "All nodes stopped before the cluster was created. Delete {} before starting another demo there.\n",
            directory.path().display()
        )
    }
}
