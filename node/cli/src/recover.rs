//! `guideway recover`: previews and performs a forced recovery from one node.

use std::path::Path;

use guideway_admin::membership;
use guideway_config::Config;
use guideway_consensus::{LocalClient, LocalClientError, Loss, RecoverError, StartError, Stopped};
use guideway_system::text::shell;

/// Why nothing was recovered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverCommandError {
    /// The request to the running node failed.
    #[error(transparent)]
    Beside(#[from] LocalClientError),
    /// Offline recovery failed.
    #[error(transparent)]
    Stopped(#[from] RecoverError),
    /// The stopped node's data directory cannot be opened.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// `--yes` was not given.
    #[error(
        "nothing was changed. If you are sure that none of these members will ever start again, repeat the \
        command with --yes"
    )]
    NotConfirmed,
}

/// The surviving node.
pub(crate) enum Survivor {
    Running(Box<LocalClient>),
    Stopped(Box<Stopped>),
}

impl Survivor {
    /// Contacts the node, or opens its store if it is stopped, and previews the recovery.
    pub(crate) async fn find(config: &Config) -> Result<(Survivor, Loss), RecoverCommandError> {
        let local_client = membership::local_client(config)?;
        match local_client.loss().await {
            Ok(loss) => Ok((Survivor::Running(Box::new(local_client)), loss)),
            // If the node is running after all, the store's lock makes this fail.
            Err(LocalClientError::Silent { .. }) => {
                let stopped = Stopped::open(&config.data_dir).await?;
                let loss = stopped.loss()?;
                Ok((Survivor::Stopped(Box::new(stopped)), loss))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Releases the store without changes.
    pub(crate) async fn close(self) {
        match self {
            Survivor::Running(_) => {}
            Survivor::Stopped(stopped) => stopped.close().await,
        }
    }

    /// Makes the node the only member.
    pub(crate) async fn recover(self, config: &Config) -> Result<Loss, RecoverCommandError> {
        Ok(match self {
            Survivor::Running(local_client) => local_client.recover().await?,
            Survivor::Stopped(stopped) => stopped.recover(&config.peer_listen.to_string()).await?,
        })
    }
}

/// Formats the preview for the operator.
pub(crate) fn preview(node: &str, loss: &Loss) -> String {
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

/// Formats the result and the next steps.
pub(crate) fn recovered(node: &str, loss: &Loss, file: &Path) -> String {
    let file = shell::word(&file.display().to_string());
    let next = if loss.running {
        "It is the leader, and sessions were not interrupted.".to_owned()
    } else {
        format!("Start it:    guideway run --config {file}")
    };
    format!("Node {node} is the only member now. {next}\nAdd nodes:   guideway invite --config {file}\n")
}
