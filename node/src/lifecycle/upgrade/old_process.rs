//! The old process's side of an upgrade, up to the commit.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use guideway_admin::control::{ControlSocket, Request, Response, Upgraded};
use guideway_consensus::{StoreHealth, Suspended};
use guideway_dataplane::plane::upgrade::{ExportError, Frozen};

use super::protocol::{FORMATS, Message, Offer};
use super::successor::{Successor, SuccessorError};
use super::{
    CONTROL_SOCKET, FLOATING_ADDRESSES, FORWARDING, FORWARDING_KEYS, FORWARDING_LABELS, PEER_SOCKET,
    PROXIED_CONNECTIONS,
};
use crate::lifecycle::{Node, stop};
use crate::system::sections::{Section, Sections};
use crate::system::{notify, old_processes};

/// How long the new process may be silent while traffic is paused, and how much longer for each session that it
/// decodes.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE_TIMEOUT_PER_SESSION: Duration = Duration::from_micros(20);

/// With this many old processes a further upgrade is refused.
const MAX_OLD_PROCESSES: usize = 32;

/// How this process was started.
pub(in crate::lifecycle) struct Origin {
    /// The path, at which a package may have put another binary since.
    pub(in crate::lifecycle) binary: PathBuf,
    pub(in crate::lifecycle) data_dir: PathBuf,
    pub(in crate::lifecycle) stop_with: Option<i32>,
}

/// Why an upgrade was not committed.
#[derive(Debug, thiserror::Error)]
enum OldProcessError {
    #[error("the node is PID 1, so its exit would end the new process; run it under an init process, or restart it")]
    IsInit,
    #[error("{MAX_OLD_PROCESSES} old processes still have TLS sessions; wait for them, or end some with SIGTERM")]
    TooManyOldProcesses,
    #[error("the store did not close in time; see the node's log, or allow more time with --timeout")]
    Store,
    #[error("cannot export the node's state: {0}")]
    Sections(#[from] io::Error),
    #[error("cannot export the sessions: {0}")]
    Sessions(#[from] ExportError),
    #[error(transparent)]
    Successor(#[from] SuccessorError),
}

/// An upgrade that cannot be undone any more. This process must [retire](Node::retire).
pub(in crate::lifecycle) struct Committed {
    pub(in crate::lifecycle) successor: Child,
    pub(in crate::lifecycle) response: Response,
    /// Sessions that stay in this process.
    pub(in crate::lifecycle) remaining: u64,
}

impl Node {
    /// Starts the new process and commits the upgrade. After an error, which is the reason, this node serves as
    /// before.
    pub(in crate::lifecycle) async fn hand_over(
        &self,
        origin: &Origin,
        control: &ControlSocket,
        request: &Request,
    ) -> Result<Committed, String> {
        if let StoreHealth::Failed { problem } = self.consensus.status().store {
            return Err(format!("the new process needs the store, which has failed: {problem}"));
        }
        let mut successor = start(origin, request).map_err(|error| error.to_string())?;
        let mut suspended = None;
        self.data_path.leases().begin_upgrade();
        let transferred = async {
            let version = self.offer(&mut successor, origin, control, request.timeout)?;
            suspended = Some(self.close_store(request.timeout).await?);
            self.prepare(&mut successor, request.timeout)?;
            let (frozen, paused) = self.transfer(&mut successor, request.timeout)?;
            Ok::<_, OldProcessError>((version, frozen, paused))
        };
        let transferred = transferred.await;
        self.data_path.leases().end_upgrade();
        match transferred {
            Ok((version, frozen, paused)) => Ok(self.finish(successor, version, (frozen, paused), suspended)),
            Err(error) => {
                if let Err(error) = successor.kill() {
                    tracing::warn!(%error, "failed to kill the new process");
                }
                self.forwarding.forwarder.resume_handovers();
                // Only now is the store's lock free.
                drop(suspended);
                Err(error.to_string())
            }
        }
    }

    /// The sections that the new process needs at startup. The old one keeps using them until the commit.
    fn early_sections(&self, control: &ControlSocket) -> io::Result<Sections> {
        let mut sections = Sections::default();
        for (name, socket) in &self.sockets {
            sections.insert_descriptor(name, socket.try_clone()?)?;
        }
        sections.insert_descriptor(PEER_SOCKET, self.consensus.peer_socket()?)?;
        sections.insert_descriptor(CONTROL_SOCKET, control.duplicate()?)?;
        let (payload, table) = self.forwarding.forwarder.export()?;
        let descriptors = table.into_iter().collect();
        sections.insert(FORWARDING, Section { payload, descriptors })?;
        let (payload, descriptors) = (self.forwarding.forwarder.export_keys(), Vec::new());
        sections.insert(FORWARDING_KEYS, Section { payload, descriptors })?;
        Ok(sections)
    }

    /// State that must be fresh at the commit. It is exported just before traffic is paused.
    fn late_sections(&self) -> io::Result<Sections> {
        let mut sections = Sections::default();
        let floating = self.floating.announcer().export()?;
        let section = Section {
            payload: serde_json::to_vec(&floating.state)?,
            descriptors: floating.sockets.into_iter().map(OwnedFd::from).collect(),
        };
        sections.insert(FLOATING_ADDRESSES, section)?;
        let (payload, descriptors) = (self.forwarding.forwarder.export_labels(), Vec::new());
        if !payload.is_empty() {
            sections.insert(FORWARDING_LABELS, Section { payload, descriptors })?;
        }
        let (payload, descriptors) = (self.forwarding.forwarder.export_connections(), Vec::new());
        if !payload.is_empty() {
            sections.insert(PROXIED_CONNECTIONS, Section { payload, descriptors })?;
        }
        Ok(sections)
    }

    /// Returns the version of the new binary once it has accepted the configuration and the formats.
    fn offer(
        &self,
        successor: &mut Successor,
        origin: &Origin,
        control: &ControlSocket,
        timeout: Duration,
    ) -> Result<String, OldProcessError> {
        successor.begin("checking the configuration and loading the BPF program", timeout)?;
        let formats = FORMATS.to_vec();
        successor.send(&Message::Hello { formats })?;
        successor.send_sections(&self.early_sections(control)?)?;
        let cluster_level = self.consensus.state().level();
        successor.send(&Message::Offer(Offer {
            incarnation: self.incarnation,
            cluster_level,
            clock_origin: self.data_plane.clock_origin(),
            data_dir: origin.data_dir.clone(),
        }))?;
        Ok(successor.wait_for(|message| match message {
            Message::Checked { version } => Some(version),
            _ => None,
        })?)
    }

    async fn close_store(&self, timeout: Duration) -> Result<Suspended, OldProcessError> {
        stop::log_transfer(&self.consensus, self.consensus.transfer_leadership()).await;
        let suspended = tokio::time::timeout(self.consensus.timeout(timeout), self.consensus.suspend()).await;
        suspended.ok().flatten().ok_or(OldProcessError::Store)
    }

    fn prepare(&self, successor: &mut Successor, timeout: Duration) -> Result<(), SuccessorError> {
        successor.begin("opening the store and compiling its plan", timeout)?;
        let applied = self.consensus.watch().borrow().index;
        let is_caught_up = self.readiness.is_caught_up();
        successor.send(&Message::StoreClosed { applied, is_caught_up })?;
        successor.wait_for(|message| matches!(message, Message::Prepared).then_some(()))
    }

    /// Sends the data plane's state and commits; also returns when traffic was paused. An error resumes it.
    fn transfer(&self, successor: &mut Successor, timeout: Duration) -> Result<(Frozen, Instant), OldProcessError> {
        successor.begin("receiving buffers", timeout)?;
        let mut export = self.data_plane.export();
        while let Some(part) = export.next_part()? {
            successor.send_with(&Message::Part, &part, &[])?;
        }
        successor.send(&Message::Copied)?;
        successor.wait_for(|message| matches!(message, Message::Copied).then_some(()))?;

        successor.send_sections(&self.late_sections()?)?;
        let sessions = u32::try_from(self.data_plane.stats().sessions).unwrap_or(u32::MAX);
        let pause_timeout = PAUSE_TIMEOUT + PAUSE_TIMEOUT_PER_SESSION * sessions;
        successor.begin("receiving the sessions", timeout.min(pause_timeout))?;
        successor.is_traffic_paused = true;
        let paused = Instant::now();
        let frozen = export.freeze()?;
        for (part, descriptors) in frozen.parts() {
            successor.send_with(&Message::Part, part, &descriptors)?;
        }
        successor.send(&Message::Frozen)?;
        successor.wait_for(|message| matches!(message, Message::Ready).then_some(()))?;
        successor.send(&Message::Commit)?;
        Ok((frozen, paused))
    }

    /// Lets go of everything that the new process now owns. The sockets are closed only once it serves, so that closing
    /// them does not compete with it for the CPU.
    fn finish(
        &self,
        mut successor: Successor,
        version: String,
        (frozen, paused): (Frozen, Instant),
        suspended: Option<Suspended>,
    ) -> Committed {
        let (pid, sessions) = (successor.child.id(), frozen.counts());
        self.workers.stop.send_replace(true);
        self.forwarding.forwarder.stand_by();
        let serving = (successor.begin("resuming traffic", PAUSE_TIMEOUT * 2))
            .and_then(|()| successor.wait_for(|message| matches!(message, Message::Serving).then_some(())));
        let pause = paused.elapsed();
        if serving.is_err() {
            // It may have failed before it could say so. The service manager must see its exit, not this process's.
            notify::main_pid(pid);
        }
        self.floating.announcer().detach();
        self.servers.stop.send_replace(true);
        // Before the sessions go: peers must not hear from this process that the node has none.
        if let Some(suspended) = suspended {
            suspended.stop();
        }
        frozen.commit();
        let response = match serving {
            Ok(()) => Ok(Upgraded {
                pid,
                version,
                sessions,
                pause,
            }),
            Err(SuccessorError::PausedTooLong { .. }) => Err(format!(
                "the upgrade was committed, but the new process (pid {pid}) has not confirmed that it serves; check \
                 `guideway status`"
            )),
            Err(error) => Err(format!("the upgrade was committed, then {error}\nRestart the node.")),
        };
        Committed {
            successor: successor.child,
            response,
            remaining: sessions.remaining as u64,
        }
    }
}

fn start(origin: &Origin, request: &Request) -> Result<Successor, OldProcessError> {
    if std::process::id() == 1 {
        return Err(OldProcessError::IsInit);
    }
    // This process is among them already.
    if old_processes::processes(&origin.data_dir).len() > MAX_OLD_PROCESSES {
        return Err(OldProcessError::TooManyOldProcesses);
    }
    let binary = request.binary.as_ref().unwrap_or(&origin.binary);
    tracing::info!(binary = %binary.display(), config = %request.config.display(), "upgrading in place");
    Ok(Successor::spawn(binary, &request.config, origin.stop_with)?)
}
