//! `guideway import`: manifests from the configuration of another load balancer.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use guideway_import::{Diagnostic, File, Format, Host, Options, SyntaxError};
use guideway_resources::resource::Authorization;
use guideway_system::text::terminal;

use super::exit::Failure;
use super::manifest::{self, YamlError};
use super::output::print;

/// A larger file is an error.
const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Print manifests for the services of an HAProxy configuration; exits with 7 if a service is left out
    Haproxy(Proxy),
    /// Print address pools and forwarded routes for a keepalived configuration; exits with 7 if a service is left out
    Keepalived {
        /// keepalived configuration file, or - for standard input
        file: PathBuf,
        /// HAProxy configuration to import with it; its wildcard binds listen on the virtual addresses
        #[arg(long, value_name = "FILE")]
        haproxy: Option<PathBuf>,
        #[command(flatten)]
        clients: Clients,
        #[command(flatten)]
        mode: Mode,
    },
    /// Print manifests for the stream servers of an nginx configuration; exits with 7 if a service is left out
    Nginx(Proxy),
    /// Print address pools for MetalLB's address pools and advertisements; exits with 7 if one is left out
    Metallb {
        /// YAML file with MetalLB's resources or ConfigMap, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        mode: Mode,
    },
}

#[derive(Debug, Args)]
pub(super) struct Proxy {
    /// Configuration file, or - for standard input
    file: PathBuf,
    /// Floating address for all wildcard binds; repeat it for several
    #[arg(long = "address", value_name = "IP")]
    addresses: Vec<IpAddr>,
    /// Also print an IPAddressPool with this name for the addresses
    #[arg(long, value_name = "NAME", requires = "addresses", conflicts_with = "keepalived")]
    pool: Option<String>,
    /// keepalived configuration to import with it; wildcard binds listen on its virtual addresses
    #[arg(long, value_name = "FILE")]
    keepalived: Option<PathBuf>,
    /// Keep servers on loopback addresses, because every node runs them
    #[arg(long)]
    allow_loopback: bool,
    #[command(flatten)]
    clients: Clients,
    #[command(flatten)]
    mode: Mode,
}

#[derive(Debug, Default, Args)]
pub(super) struct Clients {
    /// Address or CIDR of the clients of keepalived's virtual servers, or any; repeatable. Required for those with lb_kind DR, whose
    /// packets bypass the nodes' firewalls
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct Mode {
    /// With Auto, connections survive the loss of a node where they can. Default: Proxy, which behaves like the original
    #[arg(long, value_name = "MODE", value_parser = ["Auto", "Proxy"])]
    forwarding: Option<String>,
}

const AUTO_HINT: &str = "note: proxied connections end with their node; with --forwarding Auto they survive it where they can, but servers \
                         then see the floating address as the source";

/// Why the manifests are missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub(super) enum ImportError {
    #[error("cannot read {file}: {source}")]
    Read { file: String, source: io::Error },
    #[error(transparent)]
    Syntax(SyntaxError),
    #[error("{file}: {}", pointer(*.format, .file))]
    OtherFormat { file: String, format: Format },
    #[error("{file} has no {expected}")]
    NoService { file: String, expected: &'static str },
    #[error("--allow: {0}")]
    Allow(String),
    #[error("left out because of the errors above: {}", .0.join(", "))]
    LeftOut(Vec<String>),
    #[error(transparent)]
    Yaml(YamlError),
}

/// Names the importer for a file.
pub(super) fn pointer(format: Format, file: &str) -> String {
    format!(
        "this is a configuration of {format}; translate it with `guideway import {} {file}`",
        format.command()
    )
}

fn alone(file: PathBuf, keepalived: Option<PathBuf>, clients: Clients, mode: Mode) -> Proxy {
    Proxy {
        file,
        addresses: Vec::new(),
        pool: None,
        allow_loopback: false,
        keepalived,
        clients,
        mode,
    }
}

impl Clients {
    fn acl(&self, has_keepalived: bool) -> Result<Option<Authorization>, ImportError> {
        let acl = match self.allow.as_slice() {
            [] => return Ok(None),
            _ if !has_keepalived => Err("is only for keepalived's virtual servers; add --keepalived".to_owned()),
            clients => Authorization::allowing(clients),
        };
        acl.map(Some).map_err(ImportError::Allow)
    }
}

fn format_and_arguments(task: Task) -> (Format, Proxy) {
    match task {
        Task::Haproxy(arguments) => (Format::Haproxy, arguments),
        Task::Nginx(arguments) => (Format::Nginx, arguments),
        Task::Keepalived {
            file,
            haproxy: Some(haproxy),
            clients,
            mode,
        } => (Format::Haproxy, alone(haproxy, Some(file), clients, mode)),
        Task::Keepalived {
            file,
            haproxy: None,
            clients,
            mode,
        } => (Format::Keepalived, alone(file, None, clients, mode)),
        Task::Metallb { file, mode } => (Format::Metallb, alone(file, None, Clients::default(), mode)),
    }
}

pub(super) fn execute(task: Task) -> Result<(), Failure> {
    let (format, arguments) = format_and_arguments(task);
    let (name, bytes) = load(&arguments.file, format)?;
    let keepalived = arguments
        .keepalived
        .as_deref()
        .map(|path| load(path, Format::Keepalived))
        .transpose()?;
    let options = Options {
        acl: (arguments.clients).acl(format == Format::Keepalived || keepalived.is_some())?,
        uses_auto: arguments.mode.forwarding.as_deref() == Some("Auto"),
        addresses: arguments.addresses,
        pool: arguments.pool.as_deref(),
        keepalived: keepalived.as_ref().map(|(name, bytes)| File { name, bytes }),
    };
    let paths = std::iter::once(&arguments.file).chain(&arguments.keepalived);
    let host = Machine {
        directories: paths.filter_map(|path| path.parent()).collect(),
        format,
        shares_loopback: arguments.allow_loopback,
    };
    let file = File {
        name: &name,
        bytes: &bytes,
    };
    let import = guideway_import::import(format, file, &options, &host).map_err(ImportError::Syntax)?;
    let needs_hint = arguments.mode.forwarding.is_none() && import.has_choice_of_mode;
    if !import.manifests.is_empty() {
        print(&manifest::compact_yaml(&import.manifests).map_err(ImportError::Yaml)?)?;
    }
    print_notes(&import.diagnostics, needs_hint);
    if !import.left_out.is_empty() {
        return Err(ImportError::LeftOut(import.left_out).into());
    }
    if !import.has_own_objects {
        let expected = match format {
            Format::Haproxy => "frontend or listen section with servers",
            Format::Keepalived => "virtual_ipaddress or virtual_server",
            Format::Nginx => "server in a stream block",
            Format::Metallb => "address pool of MetalLB",
        };
        return Err(ImportError::NoService { file: name, expected }.into());
    }
    if format == Format::Metallb {
        guideway_client::warn(&[
            "pods of Services with externalTrafficPolicy: Local keep seeing their clients only if you pass \
                                 `--endpoints direct-return` to `guideway kubernetes manifest` and `connect`"
                .to_owned(),
        ]);
    }
    Ok(())
}

fn print_notes(diagnostics: &[Diagnostic], needs_hint: bool) {
    let lines = diagnostics.iter().map(
        |Diagnostic {
             file,
             line,
             is_error,
             message,
         }| {
            let severity = if *is_error { "error" } else { "warning" };
            format!("{file}:{line}: {severity}: {message}")
        },
    );
    for line in lines.chain(needs_hint.then(|| AUTO_HINT.to_owned())) {
        // Without a standard error, the exit code still tells of an error.
        drop(writeln!(io::stderr().lock(), "{}", terminal::field(&line)));
    }
}

/// The name and contents of a file that is not of another format.
fn load(path: &Path, expected: Format) -> Result<(String, Vec<u8>), ImportError> {
    let (file, bytes) = if path == Path::new("-") {
        ("stdin".to_owned(), read(io::stdin().lock()))
    } else {
        (path.display().to_string(), std::fs::File::open(path).and_then(read))
    };
    match bytes {
        Ok(bytes) => match Format::detect(&bytes).filter(|format| *format != expected) {
            Some(format) => Err(ImportError::OtherFormat {
                file: path.display().to_string(),
                format,
            }),
            None => Ok((file, bytes)),
        },
        Err(source) => Err(ImportError::Read { file, source }),
    }
}

fn read(input: impl Read) -> io::Result<Vec<u8>> {
    guideway_system::input::read(input, MAX_FILE_BYTES >> 20)
}

/// This machine's files and environment.
struct Machine<'a> {
    /// The directories of the configuration files.
    directories: Vec<&'a Path>,
    format: Format,
    shares_loopback: bool,
}

impl Machine<'_> {
    /// A relative path starts at the configuration's directory. HAProxy uses its working directory, which is often the same.
    fn locate(&self, path: &str) -> PathBuf {
        let working = (self.format == Format::Haproxy).then(|| PathBuf::from(path));
        let candidates: Vec<PathBuf> = working
            .into_iter()
            .chain(self.directories.iter().map(|directory| directory.join(path)))
            .collect();
        let found = candidates
            .iter()
            .find(|candidate| candidate.exists())
            .or(candidates.first());
        found.cloned().unwrap_or_else(|| PathBuf::from(path))
    }
}

impl Host for Machine<'_> {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        std::fs::File::open(self.locate(path)).and_then(read)
    }

    fn list(&self, path: &str) -> Option<Vec<String>> {
        let entries = std::fs::read_dir(self.locate(path)).ok()?.flatten();
        let files = entries.filter(|entry| entry.path().is_file());
        Some(
            files
                .map(|entry| entry.file_name().to_string_lossy().into_owned())
                .collect(),
        )
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn shares_loopback(&self) -> bool {
        self.shares_loopback
    }

    fn cpus(&self) -> Option<u32> {
        std::thread::available_parallelism().ok()?.get().try_into().ok()
    }
}
