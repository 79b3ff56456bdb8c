//! Gives files that root writes in the data directory to the node's user.
//!
//! The user that a node runs as has its data folder. What a command writes there as root is given to them, or the node would not
//! start.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, Gid, Mode, OFlags, Uid, chownat, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// Why files of root are left in the folder of another user.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to change the owner of the files that this command wrote as root in {path:?}: {source}\n\
     chown them to the directory's owner before starting the node."
)]
pub(crate) struct OwnerError {
    /// The folder.
    path: PathBuf,
    /// Why not.
    source: io::Error,
}

/// Gives everything in `data_dir` to the folder's owner, if this runs as root and the owner is another.
pub(crate) fn hand_over(data_dir: &Path) -> Result<(), OwnerError> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let failed = |source: io::Error| OwnerError {
        path: data_dir.to_owned(),
        source,
    };
    // It may be a link: systemd has made one.
    let folder = match File::open(data_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(failed)?,
    };
    let metadata = folder.metadata().map_err(failed)?;
    let owner = (Uid::from_raw(metadata.uid()), Gid::from_raw(metadata.gid()));
    if owner.0.is_root() {
        return Ok(());
    }
    give_all(folder.as_fd(), owner).map_err(|errno| failed(errno.into()))
}

fn give_all(folder: BorrowedFd<'_>, owner: (Uid, Gid)) -> Result<(), Errno> {
    for entry in Dir::read_from(folder)? {
        match give(folder, &entry?, owner) {
            // A node that runs removes files of its own.
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Follows no link, nor a path that the owner may change meanwhile: they are not to get what is elsewhere.
fn give(folder: BorrowedFd<'_>, entry: &DirEntry, (user, group): (Uid, Gid)) -> Result<(), Errno> {
    let name = entry.file_name();
    if matches!(name.to_bytes(), b"." | b"..") {
        return Ok(());
    }
    if entry.file_type() == FileType::Directory {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let inner = openat(folder, name, flags, Mode::empty())?;
        give_all(inner.as_fd(), (user, group))?;
    }
    chownat(folder, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    /// Any user but root.
    const OTHER: u32 = 61_184;

    fn owner(path: &Path) -> (u32, u32) {
        let metadata = std::fs::symlink_metadata(path).expect("it is there");
        (metadata.uid(), metadata.gid())
    }

    #[test]
    fn what_root_writes_into_the_folder_of_another_becomes_theirs() {
        // Nobody else can write there or give files away.
        if !geteuid().is_root() {
            return;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let (elsewhere, data_dir) = (folder.path().join("elsewhere"), folder.path().join("data"));
        std::fs::create_dir_all(data_dir.join("store/blobs")).expect("made");
        std::fs::create_dir(&elsewhere).expect("made");
        for file in [elsewhere.join("file"), data_dir.join("store/db")] {
            std::fs::write(file, "").expect("written");
        }
        symlink(&elsewhere, data_dir.join("link")).expect("made");
        hand_over(&data_dir).expect("nothing to do");
        assert_eq!(owner(&data_dir.join("store")), (0, 0), "the folder is root's");

        chown(&data_dir, Some(OTHER), Some(OTHER)).expect("root may");
        let linked = folder.path().join("linked");
        symlink(&data_dir, &linked).expect("made");
        hand_over(&linked).expect("given");
        for name in ["store", "store/blobs", "store/db", "link"] {
            assert_eq!(owner(&data_dir.join(name)), (OTHER, OTHER), "{name}");
        }
        for path in [elsewhere.join("file"), elsewhere] {
            assert_eq!(owner(&path), (0, 0), "{path:?} is behind a link");
        }
        hand_over(&folder.path().join("none")).expect("nothing to do");
    }
}
