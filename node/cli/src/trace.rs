//! `guideway trace`: polls a PacketTrace, and prints its events until a limit is reached.

mod printer;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::{Access, Client, RequestError};
use guideway_plan::session::Network;
use guideway_system::signals::Stop;
use guideway_system::text::duration;
use guideway_wire::packet_trace::{TraceSpec, TraceStatus};
use tokio::time::{Instant, sleep_until, timeout};

use self::printer::Printer;
use super::{Output, ServerArgs, wait};

const PATH: &str = "/apis/guideway.dev/v1alpha1/packettraces";
const INTERVAL: Duration = Duration::from_millis(200);
/// Shorter than the nodes' lease, so that a retry finds the trace alive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For a last request whose events are not printed. The lease ends the trace otherwise.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_DURATION: Duration = Duration::from_secs(3600);

/// Arguments of `guideway trace`.
#[derive(Debug, Args)]
pub(super) struct TraceArgs {
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// IP address or CIDR of the client
    #[arg(long, value_name = "IP")]
    client: Network,
    /// Address and port that the client sends to, such as 192.0.2.1:443; put an IPv6 address in brackets
    #[arg(long, value_name = "ADDRESS:PORT")]
    to: SocketAddr,
    /// Follow only this protocol
    #[arg(long, value_enum)]
    protocol: Option<Protocol>,
    /// Follow only the routes of this namespace; required if you may not watch sessions in all namespaces
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Leave out data and acknowledgements that are forwarded as usual
    #[arg(long)]
    skip_data: bool,
    /// End after this time; at most 1h
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = bounded_duration)]
    duration: Duration,
    /// End after this many events
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    count: u64,
    /// Output format; JSON has one event on each line
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Protocol {
    Tcp,
    Udp,
}

/// Why a trace failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum TraceError {
    #[error("{}", .0.message())]
    Request(RequestError),
    #[error("no node started the trace; wait for another trace to end")]
    Refused,
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
    #[error("cannot handle signals: {0}")]
    Signals(io::Error),
}

/// A trace as the API knows it.
struct Trace {
    client: Client,
    name: String,
    spec: TraceSpec,
}

/// Runs the command.
pub(super) async fn execute(access: Access, args: &TraceArgs) -> Result<(), TraceError> {
    let mut signals = Stop::listen().map_err(TraceError::Signals)?;
    let (mut trace, mut printer) = (Trace::new(access, args), Printer::new(args.output, args.count));
    let first = trace.poll(false).await.map_err(TraceError::Request)?;
    printer.print(&first)?;
    if printer.is_refused() {
        return Err(TraceError::Refused);
    }
    let ending = tokio::select! {
        ended = follow(&mut trace, &mut printer, args.duration) => ended?,
        signal = signals.next() => format!("by {signal}"),
    };
    if printer.is_full() {
        drop(timeout(STOP_TIMEOUT, trace.poll(true)).await);
        printer.summarize("at the limit of --count");
        return Ok(());
    }
    let last = tokio::select! {
        last = trace.poll(true) => last.map(Some).map_err(TraceError::Request),
        _ = signals.next() => Ok(None),
    };
    if let Ok(Some(last)) = &last {
        printer.print(last)?;
    }
    printer.summarize(&ending);
    last.map(drop)
}

/// Polls until the time is up or the printer takes no more. The API's node may restart meanwhile.
async fn follow(trace: &mut Trace, printer: &mut Printer, time: Duration) -> Result<String, TraceError> {
    let deadline = Instant::now() + time;
    while printer.takes_more() {
        sleep_until(deadline.min(Instant::now() + INTERVAL)).await;
        if Instant::now() >= deadline {
            return Ok(format!("after {}", duration::format(time)));
        }
        match trace.poll(false).await {
            Ok(response) => printer.print(&response)?,
            Err(error) if error.is_transient() => printer.warn_once(format!("{error}; retrying")),
            Err(error) => return Err(TraceError::Request(error)),
        }
    }
    Ok("because the output was closed".to_owned())
}

impl Trace {
    fn new(access: Access, args: &TraceArgs) -> Trace {
        let protocol = args.protocol.map(|protocol| match protocol {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        });
        Trace {
            client: Client::new(access, REQUEST_TIMEOUT),
            name: uuid::Uuid::new_v4().to_string(),
            spec: TraceSpec {
                client: args.client.to_string(),
                to: args.to.to_string(),
                protocol: protocol.map(str::to_owned),
                namespace: args.namespace.clone(),
                skip_data: args.skip_data,
                ..TraceSpec::default()
            },
        }
    }

    /// The status and the warnings. If this is cancelled, the next call returns the same events.
    async fn poll(&mut self, stop: bool) -> Result<(TraceStatus, Vec<String>), RequestError> {
        self.spec.stop = stop;
        let (status, warnings): (TraceStatus, _) = self.client.submit(PATH, &self.name, &self.spec).await?;
        self.spec.continue_token.clone_from(&status.continue_token);
        Ok((status, warnings))
    }
}

fn bounded_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(wait::positive_duration(text)?).filter(|duration| *duration <= MAX_DURATION);
    duration.ok_or_else(|| "must be at most 1h".to_owned())
}
