//! Prints the results of commands.

use std::path::Path;

use guideway_consensus::{BackupHeader, ShownIdentity};
use guideway_identity::{Digest, JoinToken};
use guideway_model::NodeId;
use guideway_model::meta::{Timestamp, UnixMillis};
use rustls_pki_types::UnixTime;

use super::exit::Failure;
use crate::cli::backup;
use crate::config::Config;
use crate::text::{shell, stdout};

/// Writes to standard output. A reader that went away wants no more; that is no failure.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    stdout::write(text).map(drop).map_err(Failure::Output)
}

pub(super) fn initialised(config: &Config, file: &Path, node: NodeId) -> String {
    format!(
        "A new cluster is in {dir}; {name} is node {node}, its first.\n\
         Start it:    guideway run --config {file}\n\
         Add a node:  guideway invite --config {file}, on this machine, prints how\n\
         Be admin:    export KUBECONFIG={admin}\n",
        dir = config.data_dir.display(),
        name = config.name,
        file = shell::word(&file.display().to_string()),
        admin = shell::word(
            &config
                .data_dir
                .join(crate::shared::admin_kubeconfig::ADMIN_KUBECONFIG)
                .display()
                .to_string()
        ),
    )
}

/// The token is the only line on standard output that is not a comment, so that a script can take it.
pub(super) fn invited(token: &JoinToken, minutes: u32) -> String {
    format!(
        "# One node can join with this within {minutes} minutes. On its machine, with its configuration:\n\
         #   guideway join --config FILE --token TOKEN\n\
         {}\n",
        token.text()
    )
}

pub(super) fn backed_up(file: &Path, header: &BackupHeader) -> String {
    format!(
        "{} is written and was read back: {}\
         No key is in it: keep a copy of the folder `identity` of a member elsewhere.\n",
        file.display(),
        backup::described(header)
    )
}

pub(super) fn restored(config: &Config, file: &Path, node: NodeId, header: &BackupHeader) -> String {
    format!(
        "{name} is node {node}, the only one, of a cluster restored from a backup: {described}\
         Start it:    guideway run --config {file}\n\
         Add a node:  guideway invite --config {file}, on this machine, prints how\n",
        name = config.name,
        described = backup::described(header),
        file = shell::word(&file.display().to_string()),
    )
}

/// What a machine keeps that was a member's is worth more than its membership.
pub(super) fn removed(node: NodeId) -> String {
    format!(
        "node {node} is no member any more: members do not speak with it.\n\
         Its data folder still opens the API of every node that its machine reaches, with admin.kubeconfig and the key of the \
         cluster's authority. Delete that folder now.\n\
         If somebody else may have it, run `guideway cluster rotate-keys`: docs/operations.md, \"Rotating the CA and the encryption key\".\n"
    )
}

pub(super) fn rotated(node: NodeId, key: Digest) -> String {
    format!("node {node} has another key: {key}\n")
}

pub(super) fn shown(shown: &ShownIdentity) -> String {
    let time = |at: UnixTime| Timestamp::from(UnixMillis(at.as_secs().saturating_mul(1000))).to_string();
    let keys: Vec<String> = shown.sealing_keys.iter().map(ToString::to_string).collect();
    let standby = shown.standby_authority.as_ref();
    let standby = standby.map_or(String::new(), |other| {
        format!("also trusted key {} (a key rotation is unfinished)\n", other.key)
    });
    let (authority, own) = (&shown.authority, &shown.certificate);
    format!(
        "cluster      {cluster}\n\
         authority    key {authority_key}\n             good until {authority_end}\n{standby}\
         node         {node} {name}\n             key {key}\n             good from {begin} until {end}\n             for {names}\n\
         sealing key  {keys}\n",
        cluster = shown.cluster,
        authority_key = authority.key,
        authority_end = time(authority.not_after),
        node = shown.node,
        name = shown.name,
        key = own.key,
        begin = time(own.not_before),
        end = time(own.not_after),
        names = own.names.join(", "),
        keys = keys.join(", "),
    )
}

pub(super) fn joined(config: &Config, file: &Path, node: NodeId) -> String {
    format!(
        "{name} is node {node} of the cluster; its place is in {dir}.\n\
         Start it:    guideway run --config {file}\n",
        dir = config.data_dir.display(),
        name = config.name,
        file = shell::word(&file.display().to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_removes_a_node_is_told_what_it_still_has() {
        let text = removed(NodeId(3));
        assert!(text.starts_with("node 3 is no member any more"), "{text}");
        assert!(
            text.contains("admin.kubeconfig") && text.contains("Delete that folder"),
            "{text}"
        );
    }
}
