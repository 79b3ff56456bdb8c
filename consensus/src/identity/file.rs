//! The file that names the node and its cluster.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use guideway_plan::NodeId;
use guideway_resources::level;
use serde::{Deserialize, Serialize};

/// Name of the file in the data directory.
pub(crate) const FILE: &str = "identity.json";

const OLDEST_VERSION: u32 = level::release(level::OLDEST).identity;

/// The version at the newest level. The number stops older binaries.
const VERSION: u32 = level::release(level::CURRENT).identity;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    version: u32,
    /// The node's ID.
    pub(crate) node: NodeId,
    /// The cluster ID.
    pub(crate) cluster: String,
    /// Name under which the node joined.
    pub(crate) name: String,
    /// Whether the store has been created. A missing store is an error from then on.
    pub(crate) started: bool,
    /// Whether the node joined as a witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) witness: bool,
}

impl Identity {
    /// A node that has never started.
    pub(crate) fn new(node: NodeId, cluster: String, name: String) -> Identity {
        Identity {
            version: level::release(level::PREVIOUS).identity,
            node,
            cluster,
            name,
            started: false,
            witness: false,
        }
    }

    /// Raises the version to that of a cluster level; returns whether it changed.
    pub(crate) fn raise_to(&mut self, level: u32) -> bool {
        let version = level::release(level).identity;
        let is_outdated = self.version < version;
        if is_outdated {
            self.version = version;
        }
        is_outdated
    }

    /// Reads the identity in `data_dir`; `None` if the directory holds no node.
    pub(crate) fn read(data_dir: &Path) -> io::Result<Option<Identity>> {
        let bytes = match std::fs::read(data_dir.join(FILE)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let identity: Identity = serde_json::from_slice(&bytes)?;
        if !(OLDEST_VERSION..=VERSION).contains(&identity.version) {
            let problem = format!(
                "the file has format version {}, this binary reads up to version {VERSION}: run the binary that wrote it, or a newer one",
                identity.version
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        Ok(Some(identity))
    }

    /// Writes the identity into `data_dir`, which is made if it is not there.
    pub(crate) fn write(&self, data_dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(data_dir)?;
        let path = data_dir.join(FILE);
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_all()?;
        std::fs::rename(&new, &path)?;
        File::open(data_dir)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_and_rejects_newer_version() {
        let dir = tempfile::tempdir().expect("a directory");
        let data_dir = dir.path().join("a").join("b");
        assert_eq!(Identity::read(&data_dir).expect("no file"), None);
        let identity = Identity::new(NodeId(3), "cluster".to_owned(), "three".to_owned());
        identity.write(&data_dir).expect("written");
        assert_eq!(Identity::read(&data_dir).expect("read"), Some(identity.clone()));

        let newer = Identity {
            version: VERSION + 1,
            ..identity
        };
        newer.write(&data_dir).expect("written");
        assert!(Identity::read(&data_dir).is_err());
    }
}
