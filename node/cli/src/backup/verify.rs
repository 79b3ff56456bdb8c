//! `guideway backup verify`: restores a backup into a temporary directory, and opens the result. It opens no socket.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use guideway_admin::{membership, node_info};
use guideway_config::{Config, FieldErrors};
use guideway_consensus::{
    self as consensus, Backup, BackupError, CredentialsError, Keyring, RestoreError, Restoring, StartError, Stopped,
};
use guideway_resources::meta::ObjectMeta;
use guideway_resources::sealing::{self, SealingError};
use guideway_resources::{Kind, Object};
use guideway_state::State;
use guideway_state::history::is_recorded;

use super::described;

/// Inputs of `guideway backup verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Backup file, or a directory whose most recently modified *.backup file is taken
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Copy of a member's `identity` directory; required if the backup has Secrets
    #[arg(long, value_name = "DIR")]
    identity: Option<PathBuf>,
}

/// Why a backup is not known to restore.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VerifyError {
    #[error("cannot list {path:?}: {source}")]
    List { path: PathBuf, source: io::Error },
    #[error("{0:?} has no *.backup file; name a backup, or a node's backup.directory")]
    Empty(PathBuf),
    #[error("cannot create a temporary directory: {0}; set TMPDIR to a writable one")]
    Temporary(io::Error),
    #[error(transparent)]
    Config(#[from] FieldErrors),
    #[error(transparent)]
    Read(#[from] BackupError),
    #[error("the backup does not restore: {0}")]
    Restore(#[from] RestoreError),
    #[error("the restored data directory does not open: {0}")]
    Open(#[from] StartError),
    #[error("the restored keys do not load: {0}")]
    Keys(#[from] CredentialsError),
    #[error("{kind} {name} is in the backup, but not in the restored cluster")]
    Missing { kind: &'static str, name: String },
    #[error("Secret {name} does not decrypt: {source}; use the `identity` directory saved with this backup")]
    Secret { name: String, source: SealingError },
}

/// Verifies a backup, and returns the report.
pub(crate) async fn verify(args: VerifyArgs) -> Result<String, VerifyError> {
    let file = if args.path.is_dir() {
        newest(&args.path)?
    } else {
        args.path
    };
    let backup = Backup::read(&file)?;
    let (header, original) = (backup.header.clone(), backup.state.clone());
    // The restore copies the keys into it.
    let private = Permissions::from_mode(0o700);
    let temporary = tempfile::Builder::new().permissions(private).tempdir();
    let temporary = temporary.map_err(VerifyError::Temporary)?;
    let (config, _) = Config::parse(Path::new("verify.toml"), "name = \"verify\"")?;
    let restoring = Restoring {
        founding: membership::founding(&config),
        facts: node_info::node_info(&config),
        identity: args.identity,
    };
    consensus::restore(temporary.path(), backup, restoring).await?;
    let stopped = Stopped::open(temporary.path()).await?;
    let restored = stopped.applied().state.clone();
    stopped.close().await;
    compare(&original, &restored)?;
    let secrets = decrypt_secrets(&restored, &Keyring::read(temporary.path())?)?;
    Ok(format!(
        "{} restores: {}Restored it into a temporary directory, opened that, and decrypted {secrets} Secrets.\n",
        file.display(),
        described(&header)
    ))
}

fn newest(directory: &Path) -> Result<PathBuf, VerifyError> {
    let failed = |source| VerifyError::List {
        path: directory.to_owned(),
        source,
    };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.extension().is_some_and(|extension| extension == "backup") {
            // A running node may have deleted it since.
            let modified = path.metadata().and_then(|metadata| metadata.modified());
            files.extend(modified.ok().map(|modified| (modified, path)));
        }
    }
    let newest = files.into_iter().max().map(|(_, path)| path);
    newest.ok_or_else(|| VerifyError::Empty(directory.to_owned()))
}

/// Checks that every object that users wrote has survived.
fn compare(original: &State, restored: &State) -> Result<(), VerifyError> {
    let objects = Kind::all().flat_map(|kind| original.list(kind, None, None));
    let mut missing = objects.filter(|object| is_recorded(object) && restored.get(&object.key()).is_none());
    missing.next().map_or(Ok(()), |object| {
        Err(VerifyError::Missing {
            kind: object.kind().info().name,
            name: qualified(object.meta()),
        })
    })
}

fn decrypt_secrets(state: &State, keyring: &Keyring) -> Result<usize, VerifyError> {
    let (sealer, mut count) = (keyring.sealer(), 0);
    for object in state.list(Kind::Secret, None, None) {
        if let Object::Secret(secret) = object {
            sealing::open(secret, &sealer).map_err(|source| VerifyError::Secret {
                name: qualified(object.meta()),
                source,
            })?;
            count += 1;
        }
    }
    Ok(count)
}

fn qualified(meta: &ObjectMeta) -> String {
    match meta.namespace.as_str() {
        "" => meta.name.clone(),
        namespace => format!("{namespace}/{}", meta.name),
    }
}
