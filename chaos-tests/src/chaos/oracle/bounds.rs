//! When all sessions have ended, a node has the memory and the descriptors that it had before the first, whatever has happened; and
//! it never had more descriptors than many systems give a process.
//!
//! Source: docs/correctness.md, a session is two sockets at most, and a peak gives back what it took; what a fault leaves behind would
//! be seen here.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::{Cluster, http, manifest, samples, wait};

/// What a process may have where nobody has raised the limit of the system.
const DESCRIPTORS: f64 = 20_000.0;

/// Descriptors beside those of sessions that may come and go: connections of peers, of the API, pipes of transfers.
const OTHER_DESCRIPTORS: f64 = 256.0;

/// Memory beside that of sessions that may have come: the store's cache, buffers that threads keep, and where [`fill_history`] has not
/// been first, changes that are kept for watches. Seventy bytes that each of a million connections had left would be more.
const OTHER_MEBIBYTES: f64 = 64.0;

/// As many changes as a node keeps for watches. Their objects have more than the 16 MiB that it keeps of them.
const CHANGES_KEPT: usize = 16_384;
const CHANGE_BYTES: usize = 1024;

/// Changes that are made at one moment.
const TOGETHER: usize = 256;

const MEBIBYTE: f64 = 1024.0 * 1024.0;

/// What one node has at a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    sessions: f64,
    descriptors: f64,
    mebibytes: f64,
    /// When its process began, as seconds since 1970.
    began_s: f64,
}

/// What each node had before the first session, and the most it has had since.
#[derive(Clone, Debug)]
pub struct Bounds {
    first: Vec<Usage>,
    most: Vec<Usage>,
}

/// What the end has shown, for people: figures of each node, and what is too much.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rest {
    /// Of each node, before, at the peak, after.
    pub figures: Vec<String>,
    /// What is left of sessions that have ended.
    pub broken: Vec<String>,
}

/// Lets every node keep as many changes for watches as it ever will: memory does not grow by them afterwards.
pub fn fill_history(cluster: &Cluster) {
    let api = cluster.api(0);
    for round in 0..CHANGES_KEPT / TOGETHER {
        let value = format!("{round:0>CHANGE_BYTES$}");
        let objects = (0..TOGETHER).map(|number| manifest::config_map(&format!("history-{number}"), &value));
        api.apply_together(&objects.collect::<Vec<Value>>());
    }
}

impl Bounds {
    /// As things are before the first session.
    pub fn begin(cluster: &Cluster) -> Bounds {
        let first: Vec<Usage> = (0..cluster.size())
            .map(|node| wait::until("a node tells its figures", || Usage::of(cluster, node)))
            .collect();
        Bounds {
            most: first.clone(),
            first,
        }
    }

    /// Takes note of what each node has now; `silent` is one that is not asked, since it may stand still.
    pub fn look(&mut self, cluster: &Cluster, silent: Option<usize>) {
        let asked = self.most.iter_mut().enumerate();
        for (node, most) in asked.filter(|(node, _)| Some(*node) != silent) {
            if let Ok(now) = Usage::of(cluster, node) {
                *most = most.highest(now);
            }
        }
    }

    /// Judges the end, for which each node has so long.
    pub fn judge(&self, cluster: &Cluster, patience: Duration) -> Rest {
        let mut rest = Rest::default();
        for (node, (first, most)) in self.first.iter().zip(&self.most).enumerate() {
            let begun = Instant::now();
            let (last, found) = loop {
                let last = wait::until("a node tells its figures", || Usage::of(cluster, node));
                let found = first.explain(last);
                if found.is_ok() || begun.elapsed() > patience {
                    break (last, found);
                }
                wait::pause();
            };
            let most = most.highest(last);
            let name = &cluster.node(node).name;
            // Told to the second: it is reckoned from the machine's clock.
            let process = if (first.began_s - last.began_s).abs() < 1.0 {
                "the same process"
            } else {
                "another process"
            };
            rest.figures.push(format!(
                "{name}: {first} before; {most} at the most; {last} after, {process}"
            ));
            rest.broken.extend(found.err().map(|left| format!("{name}: {left}")));
            if most.descriptors > DESCRIPTORS {
                rest.broken
                    .push(format!("{name}: {} descriptors at the most", most.descriptors));
            }
        }
        rest
    }
}

impl Usage {
    fn of(cluster: &Cluster, node: usize) -> Result<Usage, String> {
        let page = http::get(&cluster.node(node).metrics).map_err(|error| error.to_string())?;
        let page = page.text();
        let figure = |metric| samples::sum(&page, metric, &[]);
        Ok(Usage {
            sessions: figure("guideway_dataplane_sessions_active"),
            descriptors: figure("guideway_process_open_fds"),
            mebibytes: figure("guideway_process_resident_memory_bytes") / MEBIBYTE,
            began_s: figure("guideway_process_start_time_seconds"),
        })
    }

    fn highest(self, other: Usage) -> Usage {
        Usage {
            sessions: self.sessions.max(other.sessions),
            descriptors: self.descriptors.max(other.descriptors),
            mebibytes: self.mebibytes.max(other.mebibytes),
            began_s: self.began_s.max(other.began_s),
        }
    }

    /// Judges the end by the beginning.
    ///
    /// # Errors
    /// There is more than may come beside sessions.
    fn explain(self, last: Usage) -> Result<(), String> {
        let is_kept = last.sessions == 0.0
            && last.descriptors <= self.descriptors + OTHER_DESCRIPTORS
            && last.mebibytes <= self.mebibytes + OTHER_MEBIBYTES;
        if is_kept {
            Ok(())
        } else {
            Err(format!("nobody has a session, and there are {last}; {self} at first"))
        }
    }
}

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} sessions, {} descriptors, {:.0} MiB",
            self.sessions, self.descriptors, self.mebibytes
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_sessions_leave_behind_is_found() {
        let first = Usage {
            sessions: 0.0,
            descriptors: 100.0,
            mebibytes: 40.0,
            began_s: 1.0,
        };
        assert_eq!(
            first.explain(Usage {
                descriptors: 300.0,
                mebibytes: 90.0,
                ..first
            }),
            Ok(())
        );
        for left in [
            Usage { sessions: 1.0, ..first },
            Usage {
                descriptors: 400.0,
                ..first
            },
            Usage {
                mebibytes: 140.0,
                ..first
            },
        ] {
            first.explain(left).expect_err("it is left by somebody");
        }
    }
}
