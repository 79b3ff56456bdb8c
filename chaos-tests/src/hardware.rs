//! Disk and clock fault injection: power cuts, slow syncs, failed writes and wall clock jumps.
//!
//! A preloaded library (`hardware/preload.c`) intercepts the node's libc calls. `kill -9` leaves written data in the
//! page cache, so the library journals writes and syncs, and [`Hardware::cut_power`] reconstructs the disk from that.

mod journal;

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use journal::Files;
pub use journal::Kept;
use rustix::io::Errno;

use crate::program;
use crate::tmpfs::Tmpfs;

/// Room for the free-space threshold, the ballast, and a store whose snapshots hold a full history of revisions.
const MEBIBYTES: u32 = 512;

/// The file that fills the disk.
const FILLER: &str = "filler";

const PRELOAD: &str = include_str!("hardware/preload.c");

/// Field offsets and size of `struct switches` in preload.c.
const CLOCK_OFFSET: u64 = 0;
const SYNC_DELAY: u64 = 8;
const SYNCS_OFF: u64 = 12;
const MOVED_TIMES: u64 = 16;
const IN_A_CALL: u64 = 24;
const CHANGES: u64 = 32;
const FIRST_FAILURE: u64 = 40;
const ERROR: u64 = 48;
const SWITCHES: u64 = 56;

/// A fault that is injected into a write to the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFault {
    /// It and all later ones fail with `ENOSPC`, if they need space.
    NoSpace,
    /// It and all later ones fail with `EROFS`.
    ReadOnly,
    /// The process is killed instead.
    Kill,
}

/// One node's disk and clock fault injector.
#[derive(Debug)]
pub struct Hardware {
    /// The directory of the library, its control file and its journal.
    own: PathBuf,
    data: PathBuf,
    switches: File,
    /// The data directory when the journal began.
    before: Files,
    disk: Tmpfs,
}

/// The files of a data directory.
#[derive(Debug)]
pub struct Snapshot(Files);

impl Hardware {
    /// Mounts a small tmpfs at `data`, and builds the library in the directory `own`. Needs root.
    pub fn make(own: &Path, data: &Path) -> Hardware {
        std::fs::create_dir_all(own).expect("a directory can be made");
        let source = own.join("preload.c");
        std::fs::write(&source, PRELOAD).expect("a file can be written");
        let mut compile = program::command("cc");
        compile.args(["-std=gnu23", "-shared", "-fPIC", "-O1", "-o"]);
        program::must(compile.arg(own.join("preload.so")).arg(source));
        let switches = own.join("switches");
        let switches = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(switches);
        let switches = switches.expect("a file can be made");
        switches.set_len(SWITCHES).expect("a file can be made longer");
        Hardware {
            own: own.to_owned(),
            data: data.to_owned(),
            switches,
            before: Files::new(),
            disk: Tmpfs::mount(data, MEBIBYTES),
        }
    }

    /// Resets the journal, treating all current data as synced, and returns the node's environment variables. Call this
    /// before each start.
    pub fn begin(&mut self) -> Vec<(&'static str, PathBuf)> {
        std::fs::write(self.own.join("journal"), "").expect("a file can be made");
        self.switch(IN_A_CALL, &0_u64.to_ne_bytes());
        self.before = read(&self.data);
        vec![
            ("LD_PRELOAD", self.own.join("preload.so")),
            ("GUIDEWAY_HARDWARE", self.own.clone()),
            ("GUIDEWAY_HARDWARE_DATA", self.data.clone()),
        ]
    }

    /// Resets the data directory to its state after a power cut. The process must have been killed.
    pub fn cut_power(&self, kept: Kept) {
        self.restore(Snapshot(self.left(kept)));
    }

    /// A copy of the data directory. The process must not be running.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(read(&self.data))
    }

    /// Replaces the data directory. The process must have been killed.
    pub fn restore(&self, Snapshot(left): Snapshot) {
        for path in read(&self.data).into_keys().filter(|path| !left.contains_key(path)) {
            std::fs::remove_file(path).expect("the file exists");
        }
        for (path, content) in left {
            let path = Path::new(&path);
            let is_new = !path.exists();
            std::fs::write(path, content).expect("a file can be written");
            if is_new {
                std::fs::set_permissions(path, Permissions::from_mode(0o600)).expect("the test owns the file");
            }
        }
    }

    /// The files that differ from the journal, which means that the library missed an operation. The process must have
    /// been killed.
    ///
    /// Empty if it died between a call and its record; a power cut treats that call as unsynced.
    pub fn unseen(&self) -> Vec<String> {
        if self.count(IN_A_CALL) != 0 {
            return Vec::new();
        }
        let (journal, folder) = (self.left(Kept::Everything), read(&self.data));
        let paths: std::collections::BTreeSet<&String> = journal.keys().chain(folder.keys()).collect();
        let differ = paths.into_iter().filter(|path| journal.get(*path) != folder.get(*path));
        differ.cloned().collect()
    }

    /// Fills the disk to the last byte.
    pub fn fill_disk(&self) {
        self.disk.fill(FILLER);
    }

    /// Undoes [`Hardware::fill_disk`].
    pub fn free_disk(&self) {
        self.disk.free(FILLER);
    }

    /// Empties the data directory. The process must have been killed.
    pub fn wipe_disk(&self) {
        for entry in std::fs::read_dir(&self.data).expect("a directory can be read") {
            let path = entry.expect("a directory can be read").path();
            if path.is_dir() {
                std::fs::remove_dir_all(path).expect("the test owns the file");
            } else {
                std::fs::remove_file(path).expect("the test owns the file");
            }
        }
    }

    /// Injects a fault into the `number`th change of the data directory from now on, counted from 1.
    pub fn fail_change(&self, number: u64, fault: WriteFault) {
        let error = match fault {
            WriteFault::NoSpace => Errno::NOSPC.raw_os_error(),
            WriteFault::ReadOnly => Errno::ROFS.raw_os_error(),
            WriteFault::Kill => 0,
        };
        self.switch(ERROR, &error.to_ne_bytes());
        self.switch(FIRST_FAILURE, &(self.count(CHANGES) + number).to_ne_bytes());
    }

    /// Whether the fault of [`Hardware::fail_change`] has been reached.
    pub fn has_failed(&self) -> bool {
        self.count(CHANGES) >= self.count(FIRST_FAILURE)
    }

    /// Undoes [`Hardware::fail_change`].
    pub fn repair(&self) {
        self.switch(FIRST_FAILURE, &0_u64.to_ne_bytes());
    }

    /// Remounts the file system `ro` or `rw`. No file may be open for writing.
    pub fn remount(&self, options: &str) {
        program::must(
            program::command("mount")
                .args(["-o", &format!("remount,{options}")])
                .arg(&self.data),
        );
    }

    /// Delays every sync.
    pub fn delay_syncs(&self, delay_ms: u32) {
        self.switch(SYNC_DELAY, &delay_ms.to_ne_bytes());
    }

    /// Makes syncs succeed without persisting anything.
    pub fn fake_syncs(&self) {
        self.switch(SYNCS_OFF, &1_u32.to_ne_bytes());
    }

    /// Sets the wall clock's offset.
    pub fn move_clock(&self, offset_s: i64) {
        self.switch(CLOCK_OFFSET, &(offset_s * 1_000_000_000).to_ne_bytes());
    }

    /// How often the process has read the clock with an offset.
    pub fn moved_times(&self) -> u64 {
        self.count(MOVED_TIMES)
    }

    fn count(&self, at: u64) -> u64 {
        let mut count = [0; 8];
        self.switches
            .read_exact_at(&mut count, at)
            .expect("the control file can be read");
        u64::from_ne_bytes(count)
    }

    fn switch(&self, at: u64, value: &[u8]) {
        self.switches.write_all_at(value, at).expect("a file can be written");
    }

    fn left(&self, kept: Kept) -> Files {
        let journal = std::fs::read(self.own.join("journal")).expect("the process had a journal");
        let mut files = journal::after_power_cut(self.before.clone(), &journal, kept);
        files.retain(|path, _| !is_ballast(Path::new(path)));
        files
    }
}

/// The ballast file only reserves space, and is too large to copy.
fn is_ballast(path: &Path) -> bool {
    path.ends_with("ballast")
}

/// Reads all files below a directory, which need not exist.
fn read(folder: &Path) -> Files {
    let mut files = Files::new();
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return files,
        entries => entries.expect("a directory can be read"),
    };
    for entry in entries {
        let entry = entry.expect("a directory can be read");
        let (path, kind) = (entry.path(), entry.file_type().expect("a file has a type"));
        if kind.is_dir() {
            files.extend(read(&path));
        } else if kind.is_file() && !is_ballast(&path) {
            let content = std::fs::read(&path).expect("a file can be read");
            files.insert(path.into_os_string().into_string().expect("paths are text"), content);
        }
    }
    files
}
