//! Prints the results of commands.

use std::path::Path;

use guideway_config::Config;
use guideway_consensus::{BackupHeader, IdentitySummary};
use guideway_identity::{Digest, JoinToken};
use guideway_plan::NodeId;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_system::text::{shell, stdout};
use rustls_pki_types::UnixTime;

use super::exit::Failure;
use crate::backup;

/// Writes to standard output. A broken pipe is not an error.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    stdout::write(text).map(drop).map_err(Failure::Output)
}

pub(super) fn initialised(config: &Config, file: &Path, node: NodeId) -> String {
    format!(
        "Created a cluster in {dir}; {name} is node {node}, its first member.\n\
         Start it:    {unit}guideway run --config {file}\n\
         Add a node:  guideway invite --config {file}\n\
         Use the API: export KUBECONFIG={admin}\n",
        unit = unit_hint(file),
        dir = config.data_dir.display(),
        name = config.name,
        file = shell::word(&file.display().to_string()),
        admin = shell::word(
            &config
                .data_dir
                .join(guideway_admin::kubeconfig::ADMIN_KUBECONFIG)
                .display()
                .to_string()
        ),
    )
}

/// The token is the only line on standard output that is not a comment, so that a script can take it.
pub(super) fn invited(token: &JoinToken, minutes: u32, nodes: u8) -> String {
    let nodes = if nodes == 1 {
        "one node".to_owned()
    } else {
        format!("{nodes} nodes")
    };
    format!(
        "# Join token for {nodes}, valid for {minutes} minutes. Run this on a new node's host:\n\
         #   guideway join --name NAME --address IP --token TOKEN\n\
         {}\n",
        token.text()
    )
}

pub(super) fn backed_up(file: &Path, header: &BackupHeader) -> String {
    format!(
        "Wrote and verified {}: {}The backup contains no keys: store a copy of a member's `identity` directory \
         separately.\n",
        file.display(),
        backup::described(header)
    )
}

pub(super) fn restored(config: &Config, file: &Path, node: NodeId, header: &BackupHeader) -> String {
    format!(
        "{name} is node {node}, the only member of a cluster restored from a backup: {described}\
         Start it:    guideway run --config {file}\n\
         Add a node:  guideway invite --config {file}\n",
        name = config.name,
        described = backup::described(header),
        file = shell::word(&file.display().to_string()),
    )
}

/// Warns that the removed node's data directory still grants API access.
pub(super) fn removed(node: &str) -> String {
    format!(
        "Removed node {node} from the cluster; members now reject its peer connections.\n\
         Its data directory contains admin.kubeconfig and the cluster's CA key, which still give access to the API \
         of every node. Delete that directory now.\n\
         If anyone else may have a copy, run `guideway cluster rotate-keys`.\n"
    )
}

pub(super) fn rotated(node: &str, key: Digest) -> String {
    format!("node {node} has a new key: {key}\n")
}

pub(super) fn shown(shown: &IdentitySummary) -> String {
    let time = |at: UnixTime| Timestamp::from(UnixMillis(at.as_secs().saturating_mul(1000))).to_string();
    let keys: Vec<String> = shown.sealing_keys.iter().map(ToString::to_string).collect();
    let standby = shown.standby_authority.as_ref();
    let standby = standby.map_or(String::new(), |other| {
        format!("also trusted key {} (a key rotation is unfinished)\n", other.key)
    });
    let (authority, own) = (&shown.authority, &shown.certificate);
    format!(
        "cluster      {cluster}\n\
         CA           key {authority_key}\n\
         \x20            valid until {authority_end}\n\
         {standby}node         {name} (ID {node})\n\
         \x20            key {key}\n\
         \x20            valid from {begin} until {end}\n\
         \x20            for {names}\n\
         encryption   key {keys}\n",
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
        "Joined the cluster: {name} is node {node}, with its data in {dir}.\n\
         Start it:    {unit}guideway run --config {file}\n",
        unit = unit_hint(file),
        dir = config.data_dir.display(),
        name = config.name,
        file = shell::word(&file.display().to_string()),
    )
}

/// The systemd unit reads only the default configuration file.
fn unit_hint(file: &Path) -> &'static str {
    if file == Path::new(super::DEFAULT_CONFIG) {
        "systemctl enable --now guideway\n         or: "
    } else {
        ""
    }
}

/// The first three names, and the number of the others.
pub(super) fn first_names(names: &[String]) -> String {
    match names.split_at_checked(3) {
        Some((first, others @ [_, ..])) => format!("{} and {} more", first.join(", "), others.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_warns_about_remaining_credentials() {
        let text = removed("node-3");
        assert!(text.starts_with("Removed node node-3 from the cluster"), "{text}");
        assert!(
            text.contains("admin.kubeconfig") && text.contains("Delete that directory"),
            "{text}"
        );
    }
}
