//! Gives files that root writes in the data directory to the node's user.
//!
//! The node's user owns the data directory, and could not start with root-owned files in it.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, Gid, Mode, OFlags, Uid, chownat, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// Changing the owner failed.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to change the owner of the files that this command wrote as root in {path:?}: {source}\n\
     chown them to the directory's owner before starting the node."
)]
pub struct OwnerError {
    path: PathBuf,
    source: io::Error,
}

/// Gives everything in `data_dir` to the directory's owner, if this runs as root and the owner is another.
pub fn restore(data_dir: &Path) -> Result<(), OwnerError> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let failed = |source: io::Error| OwnerError {
        path: data_dir.to_owned(),
        source,
    };
    // Follow a symlink here, because systemd creates one.
    let directory = match File::open(data_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(failed)?,
    };
    let metadata = directory.metadata().map_err(failed)?;
    let owner = (Uid::from_raw(metadata.uid()), Gid::from_raw(metadata.gid()));
    if owner.0.is_root() {
        return Ok(());
    }
    chown_all(directory.as_fd(), owner).map_err(|errno| failed(errno.into()))
}

fn chown_all(directory: BorrowedFd<'_>, owner: (Uid, Gid)) -> Result<(), Errno> {
    for entry in Dir::read_from(directory)? {
        match chown_entry(directory, &entry?, owner) {
            // A running node may delete files during the walk.
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Works relative to the directory's descriptor and follows no symlink, so that the owner cannot redirect the chown to
/// other files.
fn chown_entry(directory: BorrowedFd<'_>, entry: &DirEntry, (user, group): (Uid, Gid)) -> Result<(), Errno> {
    let name = entry.file_name();
    if matches!(name.to_bytes(), b"." | b"..") {
        return Ok(());
    }
    if entry.file_type() == FileType::Directory {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let inner = openat(directory, name, flags, Mode::empty())?;
        chown_all(inner.as_fd(), (user, group))?;
    }
    chownat(directory, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    /// Any user but root.
    const OTHER: u32 = 61_184;

    fn owner(path: &Path) -> (u32, u32) {
        let metadata = std::fs::symlink_metadata(path).expect("exists");
        (metadata.uid(), metadata.gid())
    }

    #[test]
    fn chown_is_recursive_and_skips_symlink_targets() {
        // Only root can change a file's owner.
        if !geteuid().is_root() {
            return;
        }
        let directory = tempfile::tempdir().expect("a directory");
        let (elsewhere, data_dir) = (directory.path().join("elsewhere"), directory.path().join("data"));
        std::fs::create_dir_all(data_dir.join("store/blobs")).expect("created");
        std::fs::create_dir(&elsewhere).expect("created");
        for file in [elsewhere.join("file"), data_dir.join("store/db")] {
            std::fs::write(file, "").expect("written");
        }
        symlink(&elsewhere, data_dir.join("link")).expect("created");
        restore(&data_dir).expect("nothing to do");
        assert_eq!(owner(&data_dir.join("store")), (0, 0), "root owns the directory");

        chown(&data_dir, Some(OTHER), Some(OTHER)).expect("chown as root");
        let linked = directory.path().join("linked");
        symlink(&data_dir, &linked).expect("created");
        restore(&linked).expect("owner changed");
        for name in ["store", "store/blobs", "store/db", "link"] {
            assert_eq!(owner(&data_dir.join(name)), (OTHER, OTHER), "{name}");
        }
        for path in [elsewhere.join("file"), elsewhere] {
            assert_eq!(owner(&path), (0, 0), "{path:?} is behind a link");
        }
        restore(&directory.path().join("none")).expect("nothing to do");
    }
}
