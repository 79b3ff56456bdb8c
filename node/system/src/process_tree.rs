//! A child process with its descendants, which share this process's group so that they can use the terminal.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// The members that were running at the last look. A process that has left its parent before is none.
pub struct ProcessTree(BTreeSet<i32>);

impl ProcessTree {
    pub fn of(root: u32) -> ProcessTree {
        ProcessTree(i32::try_from(root).into_iter().collect())
    }

    /// Drops the members that have ended, and adds the children of the others. Returns whether any is left.
    pub fn is_running(&mut self) -> bool {
        let parents = parents();
        self.0.retain(|pid| parents.contains_key(pid));
        loop {
            let is_new = |(pid, parent): &(&i32, &i32)| self.0.contains(parent) && !self.0.contains(pid);
            let children = Vec::from_iter(parents.iter().filter(is_new).map(|(pid, _)| *pid));
            if children.is_empty() {
                return !self.0.is_empty();
            }
            self.0.extend(children);
        }
    }

    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    fn signal(&mut self, signal: Signal) {
        self.is_running();
        for pid in self.0.iter().copied().filter_map(Pid::from_raw) {
            // It may have just ended, or belong to another user. The caller waits for it either way.
            kill_process(pid, signal).ok();
        }
    }
}

/// The parent of every process that is no zombie.
fn parents() -> BTreeMap<i32, i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let parents = entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        let (state, parent) = (fields.next()?, fields.next()?.parse().ok()?);
        (state != "Z").then_some((pid, parent))
    });
    parents.collect()
}
