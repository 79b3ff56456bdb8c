//! Checks the data directory's permissions, sync latency and free space.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::statvfs;
use rustix::process::geteuid;

use super::item::{Item, Subject, Verdict, verdict};

/// The number of timed writes, of which the median counts.
const WRITES: usize = 9;
/// About the size of a Raft log entry.
const WRITE_BYTES: usize = 4096;
const SYNC_WANTED: Duration = Duration::from_millis(10);

static FOLDER: Subject = Subject {
    name: "data folder",
    title: "data directory permissions",
    wanted: "mode 0700, or not yet created",
    why: "it contains the cluster's CA key, so anyone who can read it has full access to the cluster",
    set: "chmod 0700 /var/lib/guideway, and chown it to the user that the node runs as",
};
static SYNC: Subject = Subject {
    name: "disk of the data folder",
    title: "disk sync latency",
    wanted: "10 ms or less (fdatasync of 4096 bytes)",
    why: "every write waits for an fdatasync on a majority of the nodes",
    set: "data_dir on a local disk with power-loss protection",
};
static SPACE: Subject = Subject {
    name: "room for the data folder",
    title: "free disk space",
    wanted: "at least 1 GiB above store.free_space_mark",
    why: "writes are rejected below that threshold; the Raft log grows to store.snapshot_log_bytes, and two \
        snapshots exist while a new one is written",
    set: "data_dir on a larger file system",
};

/// The descriptions of these checks.
pub(super) fn subjects() -> impl Iterator<Item = &'static Subject> {
    [&FOLDER, &SYNC, &SPACE].into_iter()
}

/// Checks the directory, or its nearest ancestor if it does not exist yet.
pub(super) fn items(data_dir: &Path, mark: u64) -> Vec<Item> {
    let existing = data_dir.ancestors().find(|folder| folder.is_dir());
    let existing = existing.unwrap_or(Path::new("/"));
    vec![directory(data_dir), sync(existing), space(existing, mark)]
}

fn directory(data_dir: &Path) -> Item {
    let shown = data_dir.display();
    let metadata = match std::fs::metadata(data_dir) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return FOLDER.found(Verdict::Ok, format!("{shown} does not exist yet"));
        }
        Err(error) => return FOLDER.found(Verdict::Change, format!("{shown}: {error}")),
    };
    let (mode, owner) = (metadata.permissions().mode() & 0o777, metadata.uid());
    let mine = owner == geteuid().as_raw();
    let fits = metadata.is_dir() && mode == 0o700 && mine;
    let whose = if mine {
        String::new()
    } else {
        format!(", owned by UID {owner}")
    };
    FOLDER.found(verdict(fits), format!("{shown} has mode {mode:04o}{whose}"))
}

fn sync(folder: &Path) -> Item {
    match time_of_sync(folder) {
        Ok(took) => SYNC.found(verdict(took <= SYNC_WANTED), format!("median {} µs", took.as_micros())),
        Err(error) => SYNC.found(
            Verdict::Change,
            format!("cannot write to {}: {error}", folder.display()),
        ),
    }
}

/// The median latency of a synced write.
fn time_of_sync(folder: &Path) -> io::Result<Duration> {
    let mut file: File = tempfile::tempfile_in(folder)?;
    let mut times = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let start = Instant::now();
        file.write_all(&[0; WRITE_BYTES])?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times[WRITES / 2])
}

fn space(folder: &Path, mark: u64) -> Item {
    match statvfs(folder) {
        Ok(figures) => {
            let free = figures.f_bavail.saturating_mul(figures.f_frsize);
            let wanted = mark.saturating_add(1 << 30);
            SPACE.found(verdict(free >= wanted), format!("{} MiB free", free >> 20))
        }
        Err(errno) => SPACE.found(Verdict::Unknown, format!("{}: {errno}", folder.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;

    use super::*;

    #[test]
    fn readable_directory_fails() {
        let parent = tempfile::tempdir().expect("a folder");
        let data = parent.path().join("data");
        assert_eq!(directory(&data).verdict, Verdict::Ok);
        std::fs::create_dir(&data).expect("made");
        for (mode, expected) in [(0o755, Verdict::Change), (0o710, Verdict::Change), (0o700, Verdict::Ok)] {
            std::fs::set_permissions(&data, Permissions::from_mode(mode)).expect("set");
            assert_eq!(directory(&data).verdict, expected, "{mode:o}");
        }
        assert!(space(&data, u64::MAX).verdict == Verdict::Change);
        assert!(space(&data, 0).verdict != Verdict::Unknown);
        assert_eq!(sync(Path::new("/proc")).verdict, Verdict::Change);
        assert!(time_of_sync(&data).is_ok());
        assert_eq!(
            std::fs::read_dir(&data).expect("read").count(),
            0,
            "nothing is left behind"
        );
    }
}
