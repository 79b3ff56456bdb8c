//! Runs the hook calls that the announcer asks for.
//!
//! Each call is a task with a process group. Aborting the task kills the group, which is safe because hooks are idempotent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_config::Hooks;
use guideway_vip::core::HookCall;
use guideway_vip::{Announcer, View};
use rustix::fs::{Access, access};
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};

use crate::system::hook::{self, HookError};
use crate::telemetry::metrics::NodeMetrics;

/// Hook processes that run at once; further calls wait, at most one for each address.
const MAX_PROCESSES: usize = 16;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("failover.hooks has no {0:?}; add it to the node's configuration file, and restart the node")]
    NotConfigured(String),
    #[error(
        "cannot run hook {name:?}: {source}; check its path in failover.hooks, and that the node's user may execute it"
    )]
    Run { name: String, source: std::io::Error },
    #[error("{status}{output}")]
    Exit {
        status: std::process::ExitStatus,
        output: String,
    },
    #[error("killed after {}s (failover.hook_timeout){output}", after.as_secs())]
    Timeout { after: Duration, output: String },
}

/// Why this node cannot run a hook, if it cannot.
pub(super) fn obstacle(hooks: &Hooks, name: &str) -> Option<String> {
    let Some(path) = hooks.executables.get(name) else {
        return Some(CallError::NotConfigured(name.to_owned()).to_string());
    };
    let source = match access(path, Access::EXEC_OK) {
        Ok(()) if path.is_dir() => std::io::ErrorKind::IsADirectory.into(),
        Ok(()) => return None,
        Err(errno) => errno.into(),
    };
    let name = name.to_owned();
    Some(CallError::Run { name, source }.to_string())
}

/// Runs until the announcer has ended. `node` is this node's name.
pub(super) async fn follow(
    hooks: Arc<Hooks>,
    node: String,
    announcer: Arc<Announcer>,
    mut views: watch::Receiver<View>,
) {
    let [succeeded, failed, timed_out, cancelled] = NodeMetrics::hook_calls();
    let (permits, mut tasks) = (Arc::new(Semaphore::new(MAX_PROCESSES)), JoinSet::new());
    // A call stays here, without its task, until the announcer has taken the result.
    let mut calls: BTreeMap<IpAddr, (HookCall, Option<AbortHandle>)> = BTreeMap::new();
    loop {
        let wanted = views.borrow_and_update().hook_calls.clone();
        calls.retain(|address, (call, task)| {
            let is_wanted = wanted.get(address) == Some(call);
            if let Some(task) = task.take_if(|_| !is_wanted) {
                task.abort();
                cancelled.increment(1);
                tracing::info!(%address, hook = call.hook, epoch = call.epoch, "cancelled hook call");
            }
            is_wanted
        });
        for (address, call) in wanted {
            calls.entry(address).or_insert_with(|| {
                let (hooks, node, permits, own) =
                    (Arc::clone(&hooks), node.clone(), Arc::clone(&permits), call.clone());
                let task = tasks.spawn(async move {
                    let _permit = permits.acquire().await;
                    let result = run(&hooks, &own, address, &node).await;
                    (address, own, result)
                });
                (call, Some(task))
            });
        }
        let (address, call, result) = tokio::select! {
            changed = views.changed() => if changed.is_err() { return } else { continue },
            Some(joined) = tasks.join_next() => if let Ok(finished) = joined { finished } else { continue },
        };
        let Some((_, task)) = calls.get_mut(&address).filter(|(current, _)| *current == call) else {
            continue;
        };
        *task = None;
        match &result {
            Ok(()) => succeeded.increment(1),
            Err(CallError::Timeout { .. }) => timed_out.increment(1),
            Err(CallError::NotConfigured(_) | CallError::Run { .. } | CallError::Exit { .. }) => failed.increment(1),
        }
        if let Err(error) = &result {
            tracing::warn!(%address, hook = call.hook, epoch = call.epoch, %error, "hook failed; retrying");
        }
        announcer.finish_hook(address, call, result.map_err(|error| error.to_string()));
    }
}

async fn run(hooks: &Hooks, call: &HookCall, address: IpAddr, node: &str) -> Result<(), CallError> {
    let name = call.hook.clone();
    let path = (hooks.executables.get(&name)).ok_or_else(|| CallError::NotConfigured(name.clone()))?;
    let (address, epoch) = (address.to_string(), call.epoch.to_string());
    let result = hook::run(path, &[&address, node, &epoch], hooks.timeout).await;
    result.map_err(|error| match error {
        HookError::Run(source) => CallError::Run { name, source },
        HookError::Exit { status, output } => CallError::Exit { status, output },
        HookError::Timeout { after, output } => CallError::Timeout { after, output },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_have_the_end_of_standard_error() {
        let hooks = Hooks {
            executables: [("shell", "/bin/sh"), ("absent", "/nonexistent"), ("directory", "/")]
                .map(|(name, path)| (name.to_owned(), path.into()))
                .into(),
            timeout: Duration::from_secs(60),
            interval: Duration::from_secs(60),
        };
        let call = HookCall {
            hook: "shell".to_owned(),
            epoch: 1,
            started: Duration::ZERO,
        };
        // The shell takes the address for a script's name.
        let error = run(&hooks, &call, [192, 0, 2, 1].into(), "box-1").await;
        let message = error.expect_err("there is no such script").to_string();
        assert!(
            message.starts_with("exit status") && message.contains("192.0.2.1"),
            "{message}"
        );
        let obstacles = ["shell", "absent", "directory", "other"].map(|name| obstacle(&hooks, name).is_some());
        assert_eq!(obstacles, [false, true, true, true]);
    }
}
