//! `guideway switchover`: changes the writer of a Backend with `singleWriter`, while new connections wait.

pub(super) mod guardian;

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::Args;
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::resource::{Backend, SingleWriter, WriterPhase, WriterStatus};
use guideway_system::process_tree::ProcessTree;
use guideway_system::signals::Stop;
use guideway_system::text::duration;
use serde_json::json;
use tokio::time::{sleep, timeout};

use self::guardian::Guardian;
use super::expose::dns_label;
use super::wait::{self, Progress, WaitError, report};

/// How long connections that have just reached the writer have to log in, before they are closed.
const GRACE: Duration = Duration::from_millis(250);

/// The cluster abandons a switchover after five seconds without a step.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// Clients wait meanwhile, so it is shorter than that of other commands.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// How long an interrupted command may take to end, before it is killed.
const KILL_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct SwitchoverArgs {
    /// The Backend, as backend/NAME
    #[arg(value_parser = backend)]
    backend: String,
    /// The next writer. Default: the first eligible endpoint other than the current writer
    #[arg(long, value_name = "HOST:PORT")]
    to: Option<String>,
    /// Namespace of the Backend
    #[arg(short, long, default_value = "default", value_parser = dns_label)]
    namespace: String,
    /// How long to wait for the nodes to give up the old writer, and after the command for a new one
    #[arg(long, value_name = "DURATION", default_value = "90s", value_parser = wait::positive_duration)]
    timeout: Duration,
    /// A command to run on this machine while no endpoint gets clients' data, such as one that promotes a replica
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Why the writer did not change as asked.
#[derive(Debug, thiserror::Error)]
pub(super) enum SwitchoverError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(transparent)]
    Wait(#[from] WaitError),
    #[error("backend/{0} has no single writer; set spec.singleWriter, or run `guideway expose` with --single-writer")]
    NoSingleWriter(String),
    #[error("--to {0}: must be HOST:PORT, with a host that resolves on this machine")]
    Unresolved(String),
    #[error(
        "{0} is not eligible; give a command that promotes it, or see `guideway get endpointhealths`. Nothing was changed"
    )]
    NotEligible(SocketAddr),
    #[error("no other endpoint is eligible; give a command that promotes one, after `--`. Nothing was changed")]
    NoSuccessor,
    #[error("cannot handle signals: {0}")]
    Signals(io::Error),
    #[error("interrupted by {0}")]
    Interrupted(&'static str),
    #[error("cannot run the command: {0}")]
    Spawn(io::Error),
    #[error("the command failed ({0})")]
    Command(ExitStatus),
    #[error("the next writer did not become eligible within {}; see `guideway get endpointhealths`", duration::format(*.0))]
    NoNextWriter(Duration),
    #[error("{wanted} did not become eligible in time, so the writer is {writer}")]
    OtherWriter { wanted: String, writer: SocketAddr },
}

struct Switchover<'a> {
    client: &'a Client,
    args: &'a SwitchoverArgs,
    name: String,
}

/// Returns the line that names the new writer.
pub(super) async fn execute(client: &Client, args: &SwitchoverArgs) -> Result<String, SwitchoverError> {
    let name = uuid::Uuid::new_v4().to_string();
    let switchover = Switchover { client, args, name };
    let found = switchover.backend().await?;
    let (spec, before) = found.ok_or_else(|| SwitchoverError::NoSingleWriter(args.backend.clone()))?;
    let to = resolve(args.to.as_deref(), &before).await?;
    match to {
        _ if !args.command.is_empty() => {}
        Some(to) if before.endpoint == Some(to) => return Ok(format!("{to} is already the writer\n")),
        Some(to) if !before.eligible.contains(&to) => return Err(SwitchoverError::NotEligible(to)),
        None if before.eligible.iter().all(|one| Some(*one) == before.endpoint) => {
            return Err(SwitchoverError::NoSuccessor);
        }
        Some(_) | None => {}
    }
    let (mut signals, start) = (Stop::listen().map_err(SwitchoverError::Signals)?, Instant::now());
    switchover.step("Start", to).await?;
    let (writer, epoch) = match switchover.run(&mut signals).await {
        Ok(found) => found,
        Err(error) => {
            // Without it the switchover expires.
            drop(timeout(RENEW_INTERVAL, switchover.step("Cancel", None)).await);
            report("cancelled; the cluster takes whichever endpoint is eligible");
            return Err(error);
        }
    };
    let (elapsed, hold) = (start.elapsed(), spec.hold_new_sessions());
    if elapsed > hold {
        let hold = duration::format(hold);
        client::warn(&[format!(
            "connections that waited for {hold} were refused; raise singleWriter.holdNewSessions"
        )]);
    }
    if to.map_or(before.endpoint == Some(writer), |to| to != writer) {
        let wanted = to.map_or_else(|| "another endpoint".to_owned(), |to| to.to_string());
        return Err(SwitchoverError::OtherWriter { wanted, writer });
    }
    let seconds = elapsed.as_secs_f64();
    Ok(format!(
        "{writer} is the writer of epoch {epoch}; new connections waited up to {seconds:.1} s\n"
    ))
}

impl Switchover<'_> {
    /// Fences the writer, runs the command, and waits for the next epoch. The command has ended when this returns.
    async fn run(&self, signals: &mut Stop) -> Result<(SocketAddr, u64), SwitchoverError> {
        report("holding new connections");
        sleep(GRACE).await;
        if let Some((program, arguments)) = self.args.command.split_first() {
            until_signal(signals, self.step("Fence", None)).await?;
            let command = async {
                until_signal(signals, self.fenced()).await?;
                run_command(program, arguments, signals).await
            };
            self.renewing("Fence", pin!(command)).await?;
        }
        let finish = || async { self.step("Finish", None).await.map(Progress::Done) };
        until_signal(signals, wait::until(Some(self.args.timeout), finish)).await?;
        let next_writer = pin!(until_signal(signals, self.next_writer()));
        match self.renewing("Finish", next_writer).await {
            Err(SwitchoverError::Wait(WaitError::TimedOut { timeout, .. })) => {
                Err(SwitchoverError::NoNextWriter(timeout))
            }
            result => result,
        }
    }

    async fn fenced(&self) -> Result<(), WaitError> {
        self.until(|writer| match (writer.phase, &writer.switchover) {
            (WriterPhase::Vacant, Some(switchover)) if switchover.name == self.name => Progress::Done(()),
            _ => Progress::Pending("waiting for the nodes to close the writer's connections".to_owned()),
        })
        .await
    }

    /// Repeats a step during `work`. A failure does not stop a command, which may be half done. The next step reports it.
    async fn renewing<T>(&self, step: &str, work: impl Future<Output = T>) -> T {
        let renew = async {
            loop {
                sleep(RENEW_INTERVAL).await;
                drop(timeout(RENEW_INTERVAL, self.step(step, None)).await);
            }
        };
        tokio::select! {
            result = work => result,
            never = renew => never,
        }
    }

    async fn next_writer(&self) -> Result<(SocketAddr, u64), WaitError> {
        self.until(|writer| match writer.endpoint {
            Some(endpoint) => Progress::Done((endpoint, writer.epoch)),
            None => Progress::Pending("waiting for the next writer".to_owned()),
        })
        .await
    }

    async fn until<T>(&self, progress: impl Fn(WriterStatus) -> Progress<T>) -> Result<T, WaitError> {
        let poll = || async { Ok(progress(self.backend().await?.unwrap_or_default().1)) };
        wait::until_every(POLL_INTERVAL, Some(self.args.timeout), poll).await
    }

    async fn backend(&self) -> Result<Option<(SingleWriter, WriterStatus)>, RequestError> {
        let path = format!(
            "{GROUP}/namespaces/{}/backends/{}",
            self.args.namespace, self.args.backend
        );
        let backend: Option<Backend> = serde_json::from_value(self.client.get(&path).await?).ok();
        Ok(backend.and_then(|backend| backend.spec.single_writer.zip(backend.status.writer)))
    }

    async fn step(&self, step: &str, to: Option<SocketAddr>) -> Result<(), RequestError> {
        let spec = json!({"backend": self.args.backend, "step": step, "to": to});
        let path = format!("{GROUP}/namespaces/{}/switchovers", self.args.namespace);
        let body = json!({"metadata": {"name": self.name}, "spec": spec});
        self.client.post(&path, &body).await.map(drop)
    }
}

async fn until_signal<T, E: Into<SwitchoverError>>(
    signals: &mut Stop,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, SwitchoverError> {
    tokio::select! {
        result = work => result.map_err(Into::into),
        signal = signals.next() => Err(SwitchoverError::Interrupted(signal)),
    }
}

/// After a signal, ends the command and its children first: the old writer must not return while they may still demote it.
async fn run_command(program: &OsString, arguments: &[OsString], signals: &mut Stop) -> Result<(), SwitchoverError> {
    let mut guardian = Guardian::start().map_err(SwitchoverError::Spawn)?;
    let spawned = tokio::process::Command::new(program)
        .args(arguments)
        .kill_on_drop(true)
        .spawn();
    let mut child = spawned.map_err(SwitchoverError::Spawn)?;
    let pid = child.id().unwrap_or_default();
    guardian.guard(pid).await.map_err(SwitchoverError::Spawn)?;
    let mut tree = ProcessTree::of(pid);
    let signal = tokio::select! {
        biased;
        signal = signals.next() => signal,
        status = child.wait() => {
            let status = status.map_err(SwitchoverError::Spawn)?;
            return status.success().then_some(()).ok_or(SwitchoverError::Command(status));
        }
    };
    report("stopping the command; connections are held until it has ended");
    tree.terminate();
    let mut kill_at = Instant::now() + KILL_DELAY;
    while tree.is_running() {
        if Instant::now() >= kill_at {
            tree.kill();
        }
        tokio::select! {
            () = sleep(POLL_INTERVAL) => {}
            _ = signals.next() => kill_at = Instant::now(),
        }
    }
    Err(SwitchoverError::Interrupted(signal))
}

/// Of a name's addresses, an eligible one comes first.
async fn resolve(to: Option<&str>, writer: &WriterStatus) -> Result<Option<SocketAddr>, SwitchoverError> {
    let Some(to) = to else { return Ok(None) };
    let found = tokio::net::lookup_host(to).await.into_iter().flatten();
    let best = found.min_by_key(|address| !writer.eligible.contains(address));
    best.map(Some).ok_or_else(|| SwitchoverError::Unresolved(to.to_owned()))
}

fn backend(text: &str) -> Result<String, String> {
    let is_name = |name: &str| name.split('.').all(|label| dns_label(label).is_ok());
    match text.split_once('/') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("backend") && is_name(name) => Ok(name.to_owned()),
        _ => Err("must be backend/NAME".to_owned()),
    }
}
