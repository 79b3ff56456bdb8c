//! The machine as a node's process sees it, with a disk whose power can be cut or that is slow, and a wall clock that jumps.
//!
//! A small library in C (`hardware/preload.c`) is loaded into the process, and stands between it and the C library. `kill -9` is no
//! power cut: what a killed process has written stays in the kernel's memory. So the library keeps a journal of what is written and
//! synced, and [`Hardware::cut_power`] puts back what a disk would have.

mod journal;

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use journal::Files;
pub use journal::Kept;

use crate::program;
use crate::tmpfs::Tmpfs;

/// Room for the free-space mark, the ballast, and a store whose snapshots hold a full history of revisions.
const MEBIBYTES: u32 = 512;

/// What fills the disk.
const FILLER: &str = "filler";

const PRELOAD: &str = include_str!("hardware/preload.c");

/// Where the switches are in their file: nanoseconds, milliseconds, 0 or 1; and what the library counts.
const CLOCK_OFFSET: u64 = 0;
const SYNC_DELAY: u64 = 8;
const SYNCS_OFF: u64 = 12;
const MOVED_TIMES: u64 = 16;
const IN_A_CALL: u64 = 24;
const SWITCHES: u64 = 32;

/// What one node's process runs on.
#[derive(Debug)]
pub struct Hardware {
    /// Has the library, its switches, its journal.
    own: PathBuf,
    data: PathBuf,
    switches: File,
    /// The data folder when the journal began.
    before: Files,
    disk: Tmpfs,
}

impl Hardware {
    /// Makes hardware for a node that will keep its store in `data`, on a small disk; `own` is a folder for what this needs itself.
    /// Needs root.
    pub fn make(own: &Path, data: &Path) -> Hardware {
        std::fs::create_dir_all(own).expect("a folder can be made");
        let source = own.join("preload.c");
        std::fs::write(&source, PRELOAD).expect("a file can be written");
        let mut compile = program::command("cc");
        compile.args(["-shared", "-fPIC", "-O1", "-o"]);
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

    /// Begins the journal anew, with everything in the data folder on the disk, and says which variables the process needs. To be
    /// called before each of its starts.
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

    /// Leaves of the data folder what a disk has after a power cut. The process must have been killed.
    pub fn cut_power(&self, kept: Kept) {
        let left = self.left(kept);
        for path in read(&self.data).into_keys().filter(|path| !left.contains_key(path)) {
            std::fs::remove_file(path).expect("it was there");
        }
        for (path, content) in left {
            let path = Path::new(&path);
            let is_new = !path.exists();
            std::fs::write(path, content).expect("a file can be written");
            if is_new {
                std::fs::set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
            }
        }
    }

    /// Says where the journal and the folder differ: something was done to it that the library has not seen. The process must have
    /// been killed. If that was between a call and its record the two may differ by right, and nothing is said: a power cut takes that
    /// call for one that did not reach the disk.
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

    /// Gives back what [`Hardware::fill_disk`] has taken.
    pub fn free_disk(&self) {
        self.disk.free(FILLER);
    }

    /// Removes all that the node has ever kept. The process must have been killed.
    pub fn wipe_disk(&self) {
        for entry in std::fs::read_dir(&self.data).expect("a folder can be read") {
            let path = entry.expect("a folder can be read").path();
            if path.is_dir() {
                std::fs::remove_dir_all(path).expect("it is ours");
            } else {
                std::fs::remove_file(path).expect("it is ours");
            }
        }
    }

    /// Makes every sync wait so long before it begins.
    pub fn delay_syncs(&self, delay_ms: u32) {
        self.switch(SYNC_DELAY, &delay_ms.to_ne_bytes());
    }

    /// Lets no sync reach the disk, though it says that it has.
    pub fn leave_out_syncs(&self) {
        self.switch(SYNCS_OFF, &1_u32.to_ne_bytes());
    }

    /// Moves the wall clock away from that of the others.
    pub fn move_clock(&self, offset_s: i64) {
        self.switch(CLOCK_OFFSET, &(offset_s * 1_000_000_000).to_ne_bytes());
    }

    /// How often the process was told a time that was moved.
    pub fn moved_times(&self) -> u64 {
        self.count(MOVED_TIMES)
    }

    fn count(&self, at: u64) -> u64 {
        let mut count = [0; 8];
        self.switches.read_exact_at(&mut count, at).expect("the file has it");
        u64::from_ne_bytes(count)
    }

    fn switch(&self, at: u64, value: &[u8]) {
        self.switches.write_all_at(value, at).expect("a file can be written");
    }

    fn left(&self, kept: Kept) -> Files {
        let journal = std::fs::read(self.own.join("journal")).expect("the process had a journal");
        let mut files = journal::after_a_cut(self.before.clone(), &journal, kept);
        files.retain(|path, _| !is_ballast(Path::new(path)));
        files
    }
}

/// Whether it is the file that only takes up space: large, and nothing is in it.
fn is_ballast(path: &Path) -> bool {
    path.ends_with("ballast")
}

/// The files below a folder, which may not be there yet.
fn read(folder: &Path) -> Files {
    let mut files = Files::new();
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return files,
        entries => entries.expect("a folder can be read"),
    };
    for entry in entries {
        let entry = entry.expect("a folder can be read");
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
