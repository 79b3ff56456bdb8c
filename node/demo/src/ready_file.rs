//! The `--ready-file`: the demo's addresses and paths for tools, written atomically once the cluster is ready.

use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;
use tempfile::NamedTempFile;

use super::DemoError;
use super::child::Children;
use super::directory::failed;
use super::layout::Layout;

/// The file a tool waits for.
pub(super) struct ReadyFile {
    path: PathBuf,
}

#[derive(Serialize)]
struct Contents<'a> {
    kubeconfig: &'a Path,
    /// URL of the dashboard; `null` if it is not in this binary.
    dashboard: Option<&'a str>,
    nodes: Vec<NodeEntry<'a>>,
}

#[derive(Serialize)]
struct NodeEntry<'a> {
    name: &'a str,
    pid: u32,
    /// Where the node serves listeners.
    address: String,
    api: String,
    metrics: String,
}

impl ReadyFile {
    /// Removes a stale file from an earlier demo.
    pub(super) fn at(path: &PathBuf) -> Result<ReadyFile, DemoError> {
        let path = std::path::absolute(path).map_err(|source| failed(path, source))?;
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed(&path, error)),
            Ok(()) | Err(_) => Ok(ReadyFile { path }),
        }
    }

    /// Writes the file atomically.
    pub(super) fn write(
        &self,
        layout: &Layout,
        kubeconfig: &Path,
        dashboard: Option<&str>,
        children: &Children,
    ) -> Result<(), DemoError> {
        let contents = Contents {
            kubeconfig,
            dashboard,
            nodes: layout
                .nodes
                .iter()
                .zip(children.pids())
                .map(|(node, pid)| NodeEntry {
                    name: &node.name,
                    pid: *pid,
                    address: node.address.to_string(),
                    api: node.api(),
                    metrics: node.metrics(),
                })
                .collect(),
        };
        let write = || {
            let mut text = serde_json::to_vec_pretty(&contents)?;
            text.push(b'\n');
            let directory = self.path.parent().unwrap_or(Path::new("/"));
            let mut file = NamedTempFile::new_in(directory)?;
            file.write_all(&text)?;
            file.persist(&self.path)?;
            Ok(())
        };
        write().map_err(|source| failed(&self.path, source))
    }

    /// Removes it at the end of the demo.
    pub(super) fn remove(self) {
        // It may already have been removed.
        std::fs::remove_file(&self.path).ok();
    }
}
