//! `guideway` with the injected bug that `GUIDEWAY_FAULTY_PART` selects. The cluster tests must detect each bug.
#![forbid(unsafe_code)]

use std::fs::File;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use guideway_node::cli;
use guideway_node::parts::Parts;
use guideway_plan::Plan;
use guideway_plan::floating::Assignment;
use guideway_plan::node::Protocol;
use guideway_plan::pin::PinKey;
use guideway_plan::plan::ListenerService;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::Announce;
use guideway_state::Proposal;
use guideway_state::state::Applied;

/// File descriptors leaked per plan.
const KEPT_OF_A_PLAN: usize = 128;

fn main() -> ExitCode {
    if let Ok(fault) = std::env::var("GUIDEWAY_UPGRADE_FAULT") {
        return cli::main_with(Arc::new(UpgradeFault(fault)));
    }
    if let Ok(socket) = std::env::var("GUIDEWAY_HOLD_ADDRESSES") {
        return cli::main_with(Arc::new(LateAddresses(socket, Once::new())));
    }
    let part: Arc<dyn Parts> = match std::env::var("GUIDEWAY_FAULTY_PART").as_deref() {
        Ok("pins-off") => Arc::new(PinsOff),
        Ok("grace-off") => Arc::new(GraceOff),
        Ok("seeds-differ") => Arc::new(SeedsDiffer),
        Ok("own-clock") => Arc::new(OwnClock),
        Ok("stale-reads") => Arc::new(StaleReads),
        Ok("closed-for-changes") => Arc::new(ClosedForChanges),
        Ok("descriptors-kept") => Arc::new(DescriptorsKept::default()),
        Ok("every-node-owns") => Arc::new(EveryNodeOwns),
        Ok("no-node-owns") => Arc::new(NoNodeOwns),
        Ok("replication-off") => Arc::new(ReplicationOff),
        part => {
            let problem =
                format!("GUIDEWAY_FAULTY_PART is {part:?}: use one of the names in chaos-tests/mutant/src/main.rs");
            writeln!(std::io::stderr(), "{problem}").ok();
            return ExitCode::FAILURE;
        }
    };
    cli::main_with(part)
}

/// `SIGNAL:STEP`: the new process of an upgrade gets that signal at that step.
struct UpgradeFault(String);

impl Parts for UpgradeFault {
    fn upgrade_step(&self, step: &str) {
        if let Some((signal, _)) = self.0.split_once(':').filter(|(_, at)| *at == step) {
            let kill = format!("kill -s {signal} {}", std::process::id());
            Command::new("sh")
                .args(["-c", &kill])
                .stdin(Stdio::null())
                .status()
                .ok();
        }
    }
}

/// Connects to this Unix socket, and gives the announcer its first addresses only once the test has closed the connection.
struct LateAddresses(String, Once);

impl Parts for LateAddresses {
    fn assignments(&self, assignments: Vec<Assignment>) -> Vec<Assignment> {
        let wait = || UnixStream::connect(&self.0)?.read_to_end(&mut Vec::new());
        self.1.call_once(|| drop(wait()));
        assignments
    }
}

/// Never requests pins. Like the next two, it also disables the replication of proxied flows, which would hide the bug.
struct PinsOff;

impl Parts for PinsOff {
    fn replicates_proxied_flows(&self) -> bool {
        false
    }

    fn needs(&self, _changes: Vec<(PinKey, Option<SocketAddr>)>) -> Vec<(PinKey, Option<SocketAddr>)> {
        Vec::new()
    }
}

/// Disables the failover grace period.
struct GraceOff;

impl Parts for GraceOff {
    fn replicates_proxied_flows(&self) -> bool {
        false
    }

    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        Arc::new(Plan::clone(&plan).without_past())
    }
}

/// Each process hashes flows with a seed of its own.
struct SeedsDiffer;

impl Parts for SeedsDiffer {
    fn replicates_proxied_flows(&self) -> bool {
        false
    }

    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        let mut plan = Plan::clone(&plan);
        plan.seed.0[..4].copy_from_slice(&std::process::id().to_le_bytes());
        Arc::new(plan)
    }
}

/// Applies log entries with the local time instead of the leader's.
struct OwnClock;

impl Parts for OwnClock {
    fn entry(&self, proposal: Proposal) -> Proposal {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Proposal {
            time: UnixMillis(u64::try_from(now.as_millis()).unwrap_or_default()),
            ..proposal
        }
    }
}

/// Serves reads from the local state, without ReadIndex.
struct StaleReads;

impl Parts for StaleReads {
    fn unconfirmed(&self, own: Applied) -> Option<Applied> {
        Some(own)
    }
}

/// Rejects new TCP sessions while the next tables are prepared, like a proxy that restarts for each change.
struct ClosedForChanges;

impl Parts for ClosedForChanges {
    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        if plan.prepared.is_none() {
            return plan;
        }
        let mut plan = Plan::clone(&plan);
        for listener in plan.listeners.iter_mut().map(Arc::make_mut) {
            if let (Protocol::Tcp, ListenerService::Opaque(service)) = (listener.socket.protocol, &mut listener.service)
            {
                service.route = None;
            }
        }
        Arc::new(plan)
    }
}

/// Leaks file descriptors with every plan.
#[derive(Default)]
struct DescriptorsKept(Mutex<Vec<File>>);

impl Parts for DescriptorsKept {
    fn serve(&self, plan: Arc<Plan>) -> Arc<Plan> {
        let opened = std::iter::repeat_with(|| File::open("/dev/null")).take(KEPT_OF_A_PLAN);
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend(opened.filter_map(Result::ok));
        plan
    }
}

/// Every node holds every floating address, as if it were announced by BGP.
struct EveryNodeOwns;

impl Parts for EveryNodeOwns {
    fn assignments(&self, mut assignments: Vec<Assignment>) -> Vec<Assignment> {
        assignments
            .iter_mut()
            .for_each(|assignment| assignment.announce = Announce::Bgp);
        assignments
    }
}

/// No node takes a floating address.
struct NoNodeOwns;

impl Parts for NoNodeOwns {
    fn assignments(&self, _assignments: Vec<Assignment>) -> Vec<Assignment> {
        Vec::new()
    }
}

/// Disables flow replication.
struct ReplicationOff;

impl Parts for ReplicationOff {
    fn replicates_flows(&self) -> bool {
        false
    }
}
