//! A real rsyslog that writes the parsed fields of each message to a file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;

use crate::certificate::Certificate;
use crate::process::Process;
use crate::{program, wait};

const TEMPLATE: &str = "%protocol-version% %syslogfacility-text%.%syslogseverity-text% %hostname% %app-name% %msgid%\\t\
    %structured-data%\\t%msg%\\n";

/// How rsyslog listens.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
    /// TLS, for clients with a certificate from a CA.
    Tls {
        /// The certificate that it presents.
        own: &'a Certificate,
        /// The CA's file.
        client_ca: &'a Path,
    },
}

/// A running server; ends when dropped.
#[derive(Debug)]
pub struct Rsyslog {
    process: Process,
    output: PathBuf,
}

/// A received message.
#[derive(Clone, Debug)]
pub struct Message {
    /// Version, facility.severity, host name, application and message ID, separated by spaces.
    pub header: String,
    /// The `sequenceId`.
    pub sequence: u32,
    /// The text, which must be JSON.
    pub line: Value,
}

impl Rsyslog {
    /// Starts a server with its files in `folder`, and waits until it listens. It appends to an earlier server's output.
    pub fn start(folder: &Path, address: SocketAddr, input: Input<'_>) -> Rsyslog {
        let file = |suffix: &str| folder.join(format!("rsyslog-{}.{suffix}", address.port()));
        let (ip, port, output) = (address.ip(), address.port(), file("log"));
        let (kind, protocol, settings) = match input {
            Input::Udp => ("imudp", "--udp", "module(load=\"imudp\")".to_owned()),
            Input::Tcp => ("imtcp", "--tcp", "module(load=\"imtcp\")".to_owned()),
            Input::Tls { own, client_ca } => ("imtcp", "--tcp", tls_settings(own, client_ca)),
        };
        let text = format!(
            "{settings}\n\
             template(name=\"fields\" type=\"string\" string=\"{TEMPLATE}\")\n\
             ruleset(name=\"remote\") {{ action(type=\"omfile\" file={output:?} template=\"fields\") }}\n\
             input(type=\"{kind}\" address=\"{ip}\" port=\"{port}\" ruleset=\"remote\")\n"
        );
        let config = file("conf");
        std::fs::write(&config, text).expect("the folder is writable");
        let arguments = ["-n".as_ref(), "-iNONE".as_ref(), "-f".as_ref(), config.as_os_str()];
        let mut process = Process::start(program::find("rsyslogd"), arguments);
        wait::until("rsyslog listens", || {
            assert!(process.exited().is_none(), "rsyslog ended:\n{}", process.tail());
            let source = address.to_string();
            let sockets = program::run(program::command("ss").args(["-Hnl", protocol, "src", &source]))?;
            sockets.contains(&source).then_some(()).ok_or_else(|| process.tail())
        });
        Rsyslog { process, output }
    }

    /// The messages of one log so far, in the order of arrival.
    pub fn messages(&self, log: &str) -> Vec<Message> {
        let text = std::fs::read_to_string(&self.output).unwrap_or_default();
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let all = whole.map(|line| parse(line).unwrap_or_else(|| panic!("malformed message: {line}")));
        all.filter(|message| message.header.ends_with(log)).collect()
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }
}

fn tls_settings(own: &Certificate, client_ca: &Path) -> String {
    let Certificate { certificate, key } = own;
    format!(
        "global(defaultNetstreamDriverCAFile={client_ca:?} defaultNetstreamDriverCertFile={certificate:?} \
         defaultNetstreamDriverKeyFile={key:?})\n\
         module(load=\"imtcp\" streamDriver.name=\"gtls\" streamDriver.mode=\"1\" streamDriver.authMode=\"x509/certvalid\")"
    )
}

fn parse(line: &str) -> Option<Message> {
    let (header, rest) = line.split_once("\t[meta sequenceId=\"")?;
    let (sequence, text) = rest.split_once("\"]\t")?;
    Some(Message {
        header: header.to_owned(),
        sequence: sequence.parse().ok()?,
        line: serde_json::from_str(text).ok()?,
    })
}
