//! Runs the `guideway` commands that call the API.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::process::Process;
use crate::{binary, manifest, namespace, program};

/// `guideway` with one kubeconfig, in the current [`namespace`]. A command is a line of arguments separated by spaces.
#[derive(Debug)]
pub struct CommandLine {
    kubeconfig: PathBuf,
}

/// A command's output.
#[derive(Debug)]
pub struct Printed {
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandLine {
    /// Uses the current context of this kubeconfig.
    pub fn new(kubeconfig: &Path) -> CommandLine {
        CommandLine {
            kubeconfig: kubeconfig.to_owned(),
        }
    }

    /// Runs a command; an error unless it exits with `code`.
    pub fn exits(&self, code: i32, line: &str) -> Result<Printed, String> {
        let mut command = program::command(&binary::guideway().to_string_lossy());
        command.args(self.arguments(line)).env_remove("GUIDEWAY_SERVER");
        let output = command.output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        if output.status.code() == Some(code) {
            Ok(Printed { out, err })
        } else {
            Err(format!(
                "guideway {line}: {}, expected {code}:\n{out}{err}",
                output.status
            ))
        }
    }

    /// Runs a command; panics if it fails.
    pub fn must(&self, line: &str) -> Printed {
        self.exits(0, line).unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Runs a command; panics unless it exits with `code` and prints `message` on standard error.
    pub fn fails(&self, code: i32, line: &str, message: &str) {
        let Printed { err, .. } = self.exits(code, line).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(
            err.contains(message),
            "guideway {line}: expected {message:?} in:\n{err}"
        );
    }

    /// The output of `guideway get WHAT -o json`.
    pub fn json(&self, what: &str) -> Value {
        let text = self.must(&format!("get {what} -o json")).out;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// The lines of `guideway get WHAT -o name`.
    pub fn names(&self, what: &str) -> Vec<String> {
        let text = self.must(&format!("get {what} -o name")).out;
        text.lines().map(str::to_owned).collect()
    }

    /// Starts a command without waiting for it.
    pub fn start(&self, line: &str) -> Process {
        Process::start(binary::guideway(), self.arguments(line))
    }

    fn arguments(&self, line: &str) -> Vec<String> {
        let kubeconfig = format!("--kubeconfig={}", self.kubeconfig.display());
        let (words, namespace) = (Vec::from_iter(line.split(' ')), namespace::current());
        let is_namespaced =
            ["apply", "delete", "expose", "get", "rebalance"].contains(&words[0]) && !words.contains(&"-A");
        let flag = (is_namespaced && namespace != manifest::NAMESPACE).then(|| format!("--namespace={namespace}"));
        let (own, command) = words.split_at(words.iter().position(|word| *word == "--").unwrap_or(words.len()));
        let owned = |words: &[&str]| Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
        [owned(own), vec![kubeconfig], Vec::from_iter(flag), owned(command)].concat()
    }
}
