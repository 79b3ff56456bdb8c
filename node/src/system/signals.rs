//! Signals that end the process.

use std::io::{self, IsTerminal};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGTERM, SIGINT, and SIGHUP of a terminal that was closed. From [`Stop::listen`] on, none ends the process by
/// itself. Where there was no terminal, SIGHUP means "read your configuration again" to many, and stops nobody.
pub(crate) struct Stop {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
    has_terminal: bool,
}

impl Stop {
    /// Takes the signals over.
    pub(crate) fn listen() -> io::Result<Stop> {
        Ok(Stop {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            has_terminal: io::stdin().is_terminal(),
        })
    }

    /// The name of the next signal; may be called again for the one after it.
    pub(crate) async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => {
                    if self.has_terminal {
                        return "SIGHUP";
                    }
                    tracing::info!("SIGHUP ignored: API changes apply immediately, and `guideway upgrade` applies a changed \
                        configuration file");
                }
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
            }
        }
    }
}
