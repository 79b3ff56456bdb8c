//! `guideway import`: manifests from the configuration of another load balancer.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use guideway_haproxy::{Host, SyntaxError};

use super::exit::Failure;
use super::manifest::{self, YamlError};
use super::output::print;
use crate::text::terminal;

/// A larger file is an error.
const MAX_FILE_BYTES: u64 = 16 << 20;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Print manifests for the TCP-mode sections of an HAProxy configuration; exits with 7 if a service is left out
    Haproxy {
        /// HAProxy configuration file, or - for standard input
        file: PathBuf,
    },
}

/// Why the manifests are missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub(super) enum ImportError {
    #[error("cannot read {file}: {source}")]
    Read { file: String, source: io::Error },
    #[error("{file}:{}: {}", .error.line, .error.message)]
    Syntax { file: String, error: SyntaxError },
    #[error("{file} has no frontend or listen section in TCP mode")]
    NoService { file: String },
    #[error("left out because of the errors above: {}", .0.join(", "))]
    LeftOut(Vec<String>),
    #[error(transparent)]
    Yaml(YamlError),
}

pub(super) fn execute(task: Task) -> Result<(), Failure> {
    let Task::Haproxy { file: path } = task;
    let (file, bytes) = if path == Path::new("-") {
        ("stdin".to_owned(), read(io::stdin().lock()))
    } else {
        (path.display().to_string(), std::fs::File::open(&path).and_then(read))
    };
    let bytes = match bytes {
        Ok(bytes) => bytes,
        Err(source) => return Err(ImportError::Read { file, source }.into()),
    };
    let host = Machine {
        directory: path.parent().unwrap_or(&path),
    };
    let import = match guideway_haproxy::import(&bytes, &host) {
        Ok(import) => import,
        Err(error) => return Err(ImportError::Syntax { file, error }.into()),
    };
    if !import.objects.is_empty() {
        print(&manifest::yaml(&import.objects).map_err(ImportError::Yaml)?)?;
    }
    for diagnostic in &import.diagnostics {
        let severity = if diagnostic.is_error { "error" } else { "warning" };
        let line = format!("{file}:{}: {severity}: {}", diagnostic.line, diagnostic.message);
        // Without a standard error, the exit code still tells of an error.
        drop(writeln!(io::stderr().lock(), "{}", terminal::field(&line)));
    }
    if !import.left_out.is_empty() {
        return Err(ImportError::LeftOut(import.left_out).into());
    }
    if import.objects.is_empty() {
        return Err(ImportError::NoService { file }.into());
    }
    Ok(())
}

fn read(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut limited = input.take(MAX_FILE_BYTES + 1);
    limited.read_to_end(&mut bytes)?;
    if limited.limit() == 0 {
        return Err(io::Error::other(format!(
            "it is larger than {} MiB",
            MAX_FILE_BYTES >> 20
        )));
    }
    Ok(bytes)
}

/// This machine's files and environment.
struct Machine<'a> {
    /// The configuration file's directory.
    directory: &'a Path,
}

impl Machine<'_> {
    /// HAProxy resolves a relative path in its working directory, which is often the configuration's.
    fn locate(&self, path: &str) -> PathBuf {
        if Path::new(path).exists() {
            PathBuf::from(path)
        } else {
            self.directory.join(path)
        }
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
}
