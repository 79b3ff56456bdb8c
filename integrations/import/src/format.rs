//! The supported formats, and how to tell them apart.

use std::fmt;

use crate::report::{decode, is_one_of};

/// A configuration format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `haproxy.cfg`.
    Haproxy,
    /// `keepalived.conf`.
    Keepalived,
    /// `nginx.conf`, or a file that its `stream` block includes.
    Nginx,
    /// MetalLB's custom resources, or its former ConfigMap.
    Metallb,
}

impl Format {
    /// The subcommand of `guideway import`.
    pub fn command(self) -> &'static str {
        match self {
            Format::Haproxy => "haproxy",
            Format::Keepalived => "keepalived",
            Format::Nginx => "nginx",
            Format::Metallb => "metallb",
        }
    }

    /// The format of a file, by its first characteristic line. Kubernetes manifests have none, unless they are MetalLB's.
    pub fn detect(bytes: &[u8]) -> Option<Format> {
        let text = decode(bytes);
        let lines = || {
            text.lines()
                .map(|line| line.split(['#', '!']).next().unwrap_or_default().trim())
        };
        let is_version = |line: &&str| line.trim_start_matches(['-', '{', ' ', '"']).starts_with("apiVersion");
        if lines().any(|line| line == "address-pools:")
            || lines().filter(is_version).any(|line| line.contains("metallb.io/"))
        {
            return Some(Format::Metallb);
        }
        if lines().any(|line| is_version(&line)) {
            return None;
        }
        lines().find_map(|line| match line.split([' ', '\t', '{']).next().unwrap_or_default() {
            word if is_one_of(
                word,
                "global_defs vrrp_instance vrrp_script vrrp_sync_group virtual_server",
            ) =>
            {
                Some(Format::Keepalived)
            }
            word if is_one_of(word, "events http stream upstream worker_processes proxy_pass") => Some(Format::Nginx),
            word if is_one_of(word, "global defaults frontend backend listen") && !line.contains(';') => {
                Some(Format::Haproxy)
            }
            _ => None,
        })
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Haproxy => "HAProxy",
            Format::Metallb => "MetalLB",
            Format::Keepalived | Format::Nginx => self.command(),
        })
    }
}
