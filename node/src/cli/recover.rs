//! `guideway recover`: what one node has becomes the cluster, after the loss was stated.

use std::path::Path;

use guideway_consensus::{Beside, BesideError, Loss, RecoverError, StartError, Stopped};

use crate::config::Config;
use crate::lifecycle::membership;
use crate::text::shell;

/// Why nothing was recovered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverCommandError {
    /// The node runs and could not.
    #[error(transparent)]
    Beside(#[from] BesideError),
    /// The node does not run and its folder cannot be used.
    #[error(transparent)]
    Stopped(#[from] RecoverError),
    /// The same.
    #[error(transparent)]
    Folder(#[from] StartError),
    /// It was not asked for.
    #[error(
        "nothing was changed. If you are sure that none of these members will ever start again, repeat the \
        command with --yes"
    )]
    NotSure,
}

/// The node whose quorum is lost.
pub(crate) enum Left {
    /// It runs.
    Running(Box<Beside>),
    /// It does not.
    Stopped(Box<Stopped>),
}

impl Left {
    /// Finds out which, and what is lost.
    pub(crate) async fn find(config: &Config) -> Result<(Left, Loss), RecoverCommandError> {
        let beside = membership::beside(config)?;
        match beside.loss().await {
            Ok(loss) => Ok((Left::Running(Box::new(beside)), loss)),
            // Whether it runs after all is known by the lock on its folder.
            Err(BesideError::Silent { .. }) => {
                let stopped = Stopped::open(&config.data_dir).await?;
                let loss = stopped.loss()?;
                Ok((Left::Stopped(Box::new(stopped)), loss))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Lets go of it, with nothing done.
    pub(crate) async fn close(self) {
        match self {
            Left::Running(_) => {}
            Left::Stopped(stopped) => stopped.close().await,
        }
    }

    /// Makes the node the only member.
    pub(crate) async fn recover(self, config: &Config) -> Result<Loss, RecoverCommandError> {
        Ok(match self {
            Left::Running(beside) => beside.recover().await?,
            Left::Stopped(stopped) => stopped.recover(&config.peer_listen.to_string()).await?,
        })
    }
}

/// What is lost, for a person who has to decide.
pub(crate) fn stated(node: &str, loss: &Loss) -> String {
    let mut text = format!(
        "Node {node} would become the only member, with {objects} objects: everything up to log index \
         {applied}{tail}.\n\
         Acknowledged writes that this node never received are lost. These members would be removed:\n",
        objects = loss.objects,
        applied = loss.applied,
        tail = match loss.last - loss.applied {
            0 => String::new(),
            more => format!(", plus {more} entries that may not have been committed"),
        },
    );
    for member in &loss.members {
        let role = if member.voter { "voter" } else { "learner" };
        let answers = match member.answers {
            Some(true) => ", STILL RESPONDING: stop it first",
            Some(false) => ", not responding",
            None => "",
        };
        text += &format!(
            "  node {} (ID {}) at {}, {role}{answers}\n",
            member.name, member.node, member.peer_address
        );
    }
    text += "Never start these members again: together they could form a second cluster (split brain).\n";
    text
}

/// What to do next.
pub(crate) fn recovered(node: &str, loss: &Loss, file: &Path) -> String {
    let file = shell::word(&file.display().to_string());
    let next = if loss.running {
        "It is the leader, and sessions were not interrupted.".to_owned()
    } else {
        format!("Start it:    guideway run --config {file}")
    };
    format!("Node {node} is the only member now. {next}\nAdd nodes:   guideway invite --config {file}\n")
}
