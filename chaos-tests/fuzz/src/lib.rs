//! Fuzz targets for the parsers of external input.
//!
//! Each target parses arbitrary bytes as the product does, and panics if a property fails, such as independence of
//! chunking or a round trip. Rejecting an input is not a failure. `tests/replay.rs` runs every target on its corpus and
//! on mutations of it, on the stable toolchain; `libfuzzer/` wraps the same targets for `cargo fuzz`.
#![forbid(unsafe_code)]

mod acme_opening;
mod api_body;
mod bgp_reply;
mod client_hello;
mod http_request;
mod import;
mod limit_report;
mod neighbour;
mod proxy_header;
mod quic_initial;
mod raft;
mod snapshot;
mod ssl_request;

/// A named fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The target's name, and its directory in `corpus/`.
    pub name: &'static str,
    /// The entry point. Panics if a property fails.
    pub check: fn(&[u8]),
}

/// All fuzz targets.
pub const TARGETS: [Target; 19] = [
    Target {
        name: "http_request",
        check: http_request::check,
    },
    Target {
        name: "acme_opening",
        check: acme_opening::check,
    },
    Target {
        name: "health_response",
        check: guideway_health::parse_responses,
    },
    Target {
        name: "client_hello",
        check: client_hello::check,
    },
    Target {
        name: "proxy_header",
        check: proxy_header::check,
    },
    Target {
        name: "quic_initial",
        check: quic_initial::check,
    },
    Target {
        name: "api_body",
        check: api_body::check,
    },
    Target {
        name: "raft_append",
        check: raft::append,
    },
    Target {
        name: "raft_frames",
        check: raft::frames,
    },
    Target {
        name: "snapshot",
        check: snapshot::check,
    },
    Target {
        name: "neighbour",
        check: neighbour::check,
    },
    Target {
        name: "limit_report",
        check: limit_report::check,
    },
    Target {
        name: "haproxy_config",
        check: import::haproxy,
    },
    Target {
        name: "keepalived_config",
        check: import::keepalived,
    },
    Target {
        name: "nginx_config",
        check: import::nginx,
    },
    Target {
        name: "metallb_config",
        check: import::metallb,
    },
    Target {
        name: "bird_reply",
        check: bgp_reply::bird,
    },
    Target {
        name: "frr_reply",
        check: bgp_reply::frr,
    },
    Target {
        name: "ssl_request",
        check: ssl_request::check,
    },
];

/// Runs the named target on one input.
///
/// # Panics
/// If a property fails, or the target does not exist.
pub fn run(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    let Some(target) = target else {
        panic!("unknown fuzz target {name:?}; add it to TARGETS");
    };
    (target.check)(bytes);
}
