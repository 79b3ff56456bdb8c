//! The new process's side of an upgrade.

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use guideway_admin::node_info::VERSION;
use guideway_config::Config;
use guideway_consensus::{Consensus, CredentialsError, identity_summary};
use guideway_dataplane::plane::upgrade::{Import, ImportError};
use guideway_forwarding::PreloadedProgram;
use guideway_plan::Incarnation;
use guideway_resources::level;
use guideway_system::channel::{Channel, Frame};
use guideway_vip::Handover;

use super::protocol::{FORMATS, Message, Offer};
use super::{FLOATING_ADDRESSES, FORWARDING, FORWARDING_KEYS};
use crate::parts::Parts;
use crate::system::notify;
use crate::system::sections::{Section, Sections};

/// How long the stored log, and then the first plan, may take to be applied. The old process usually gives up sooner.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(600);

/// Why this process cannot take over from the running one.
#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    /// The old process has gone, or this one was not started by `guideway upgrade`.
    #[error("cannot exchange messages with the old process: {0}")]
    Channel(#[from] io::Error),
    /// The two binaries hand over in different formats.
    #[error(
        "version {VERSION} reads the upgrade formats {FORMATS:?}, but the running node writes {0:?}, so one of them is too \
         old; restart the node to change the binary"
    )]
    Formats(Vec<u32>),
    /// The cluster has been finalized at a level that this binary lacks.
    #[error(
        "version {VERSION} is too old: it supports cluster level {}, and the cluster is at level {level}",
        level::CURRENT
    )]
    Level {
        /// The cluster level.
        level: u32,
    },
    /// The cluster has not been finalized at the level of the last release.
    #[error(
        "version {VERSION} serves cluster levels {previous} and {}, and the cluster is at level {level}; upgrade every node to {} \
         and run `guideway cluster finalize` first, or stop all nodes and start them on this version",
        level::CURRENT,
        level::release(level::PREVIOUS).version,
        previous = level::PREVIOUS,
    )]
    ClusterTooOld {
        /// The cluster level.
        level: u32,
    },
    /// The configuration is that of another node.
    #[error("data_dir must stay {}; restart the node to move it", .0.display())]
    DataDir(PathBuf),
    /// The node's identity is corrupt, or in a newer format.
    #[error(transparent)]
    Identity(#[from] CredentialsError),
    /// The store does not reach the state that the old process serves.
    #[error("the store did not reach log index {0}, which the old process has applied")]
    Behind(u64),
    /// The stored configuration cannot be compiled.
    #[error("failed to compile the replicated state into a plan; see the node's log")]
    Plan,
    /// The sessions cannot be read.
    #[error(transparent)]
    Import(#[from] ImportError),
}

/// The channel to the old process, which is this one's standard input.
pub(in crate::lifecycle) fn channel() -> Result<Channel, TakeOverError> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    Ok(Channel::new(UnixStream::from(socket)))
}

/// Tells the old process why this one exits.
pub(in crate::lifecycle) fn report(channel: &Channel, reason: String) {
    // The reason also goes to the log, in case that process has gone.
    channel.send(&Message::Failed { reason }).ok();
}

/// The old process, which has closed its store and still serves.
pub(in crate::lifecycle) struct Predecessor<'a> {
    channel: &'a Channel,
    parts: Arc<dyn Parts>,
    offer: Offer,
    /// The early sections, and after [`Predecessor::receive_sessions`] the late ones too.
    pub(in crate::lifecycle) sections: Sections,
    /// This process's BPF program, until the forwarder takes it.
    pub(in crate::lifecycle) program: Option<PreloadedProgram>,
    applied: u64,
    pub(in crate::lifecycle) is_caught_up: bool,
}

impl<'a> Predecessor<'a> {
    /// Checks that this binary can take over with `config`, loads the BPF program, and waits until the store is free.
    pub(in crate::lifecycle) fn handshake(
        channel: &'a Channel,
        config: &Config,
        parts: Arc<dyn Parts>,
    ) -> Result<Predecessor<'a>, TakeOverError> {
        parts.upgrade_step("started");
        match channel.receive::<Message>()?.message {
            Message::Hello { formats } if formats == FORMATS => {}
            Message::Hello { formats } => return Err(TakeOverError::Formats(formats)),
            _ => return Err(unexpected()),
        }
        let mut sections = Sections::default();
        let Message::Offer(offer) = next(channel, &mut sections)?.message else {
            return Err(unexpected());
        };
        check(&offer, config)?;
        let program = preload(&sections, config);
        let version = VERSION.to_owned();
        channel.send(&Message::Checked { version })?;
        parts.upgrade_step("checked");
        let Message::StoreClosed { applied, is_caught_up } = next(channel, &mut sections)?.message else {
            return Err(unexpected());
        };
        Ok(Predecessor {
            channel,
            parts,
            offer,
            sections,
            program,
            applied,
            is_caught_up,
        })
    }

    pub(in crate::lifecycle) fn incarnation(&self) -> Incarnation {
        self.offer.incarnation
    }

    pub(in crate::lifecycle) fn clock_origin(&self) -> u64 {
        self.offer.clock_origin
    }

    /// Waits until the stored log is applied as far as in the old process. That needs no leader.
    pub(in crate::lifecycle) async fn catch_up(&self, consensus: &Consensus) -> Result<(), TakeOverError> {
        self.parts.upgrade_step("store-opened");
        let (mut states, index) = (consensus.watch(), self.applied);
        let reached = async { states.wait_for(|applied| applied.index >= index).await.is_ok() };
        match tokio::time::timeout(PREPARE_TIMEOUT, reached).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(TakeOverError::Behind(index)),
        }
    }

    /// Gives the sessions to `import`, and returns the floating addresses once the old process has committed.
    pub(in crate::lifecycle) fn receive_sessions(
        &mut self,
        import: &mut Import,
    ) -> Result<Option<Handover>, TakeOverError> {
        import.wait_for_plan(PREPARE_TIMEOUT)?;
        self.channel.send(&Message::Prepared)?;
        self.parts.upgrade_step("prepared");
        loop {
            let frame = next(self.channel, &mut self.sections)?;
            match frame.message {
                Message::Part => import.add(&frame.payload, frame.descriptors)?,
                Message::Copied => {
                    self.channel.send(&Message::Copied)?;
                    self.parts.upgrade_step("copied");
                }
                Message::Frozen => break,
                _ => return Err(unexpected()),
            }
        }
        // Late sections are decoded here, where an error still leaves the old process serving.
        let floating = self.sections.take(FLOATING_ADDRESSES).map(floating).transpose()?;
        self.parts.upgrade_step("received");
        self.channel.send(&Message::Ready)?;
        let Message::Commit = next(self.channel, &mut self.sections)?.message else {
            return Err(unexpected());
        };
        notify::main_pid(std::process::id());
        Ok(floating)
    }

    /// Like [`Predecessor::confirm`], but `guideway upgrade` fails with this reason.
    pub(in crate::lifecycle) fn report_failure(&self, reason: &str) {
        tracing::warn!("the new process has taken over, but {reason}");
        report(self.channel, reason.to_owned());
    }

    /// Lets the old process stop its heartbeats and close its copies of the sockets.
    pub(in crate::lifecycle) fn confirm(&self) {
        if let Err(error) = self.channel.send(&Message::Serving) {
            tracing::warn!(%error, "the old process ended before the upgrade was confirmed");
        }
    }
}

fn check(offer: &Offer, config: &Config) -> Result<(), TakeOverError> {
    let level = offer.cluster_level;
    if level > level::CURRENT {
        return Err(TakeOverError::Level { level });
    }
    // A node that has joined and has not heard from a leader yet has no level.
    if (level::OLDEST..level::PREVIOUS).contains(&level) {
        return Err(TakeOverError::ClusterTooOld { level });
    }
    if config.data_dir.canonicalize().ok() != offer.data_dir.canonicalize().ok() {
        return Err(TakeOverError::DataDir(offer.data_dir.clone()));
    }
    // The version of identity.json rises with those of the log and the snapshots.
    identity_summary(&config.data_dir)?;
    Ok(())
}

fn preload(sections: &Sections, config: &Config) -> Option<PreloadedProgram> {
    let has_table = !sections.get(FORWARDING)?.descriptors.is_empty();
    let keys = sections.get(FORWARDING_KEYS).map_or(&[][..], |keys| &keys.payload);
    PreloadedProgram::load(config.forwarding_max_flows, has_table, keys)
}

/// Collects sections, and returns the next other frame.
fn next(channel: &Channel, sections: &mut Sections) -> io::Result<Frame<Message>> {
    loop {
        let frame = channel.receive::<Message>()?;
        let Message::Section { name } = &frame.message else {
            return Ok(frame);
        };
        let section = Section {
            payload: frame.payload,
            descriptors: frame.descriptors,
        };
        sections.insert(name, section)?;
    }
}

fn floating(section: Section) -> io::Result<Handover> {
    Ok(Handover {
        state: serde_json::from_slice(&section.payload)?,
        sockets: section.descriptors.into_iter().map(UdpSocket::from).collect(),
    })
}

fn unexpected() -> TakeOverError {
    io::Error::other("unexpected message").into()
}
