//! Signals that end the process.

use std::io::{self, IsTerminal};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Handles SIGTERM, SIGINT and SIGHUP, in place of their default actions. SIGHUP stops the process only on a terminal,
/// because for a daemon it conventionally means reload.
pub struct Stop {
    hangup: Signal,
    terminate: Signal,
    interrupt: Signal,
    has_terminal: bool,
}

impl Stop {
    /// Installs the handlers.
    pub fn listen() -> io::Result<Stop> {
        Ok(Stop {
            hangup: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            has_terminal: io::stdin().is_terminal(),
        })
    }

    /// The name of the next signal; may be called again for the one after it.
    pub async fn next(&mut self) -> &'static str {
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
