//! The readers of bytes that come from outside, each behind one function that takes any bytes at all.
//!
//! A function reads its input as the product does and then holds the result against a property: that pieces give what the
//! whole gives, or that what was read is read the same when it is written again. It panics if that does not hold; an input that
//! is refused is none of its business. `tests/replay.rs` runs every function on its corpus and on mutations of that, on the
//! stable toolchain; `libfuzzer/` has the same functions as targets of `cargo fuzz`.
#![forbid(unsafe_code)]

mod api_body;
mod client_hello;
mod haproxy_config;
mod neighbour;
mod proxy_header;
mod raft;
mod snapshot;
mod ssl_request;

/// One reader: its name, which is also that of its corpus, and its function.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the folder in `corpus/`.
    pub name: &'static str,
    /// Reads any bytes; panics where a property does not hold.
    pub enter: fn(&[u8]),
}

/// Every reader.
pub const TARGETS: [Target; 9] = [
    Target {
        name: "client_hello",
        enter: client_hello::enter,
    },
    Target {
        name: "proxy_header",
        enter: proxy_header::enter,
    },
    Target {
        name: "api_body",
        enter: api_body::enter,
    },
    Target {
        name: "raft_append",
        enter: raft::append,
    },
    Target {
        name: "raft_frames",
        enter: raft::frames,
    },
    Target {
        name: "snapshot",
        enter: snapshot::enter,
    },
    Target {
        name: "neighbour",
        enter: neighbour::enter,
    },
    Target {
        name: "haproxy_config",
        enter: haproxy_config::enter,
    },
    Target {
        name: "ssl_request",
        enter: ssl_request::enter,
    },
];

/// Runs the reader of this name on some bytes.
///
/// # Panics
/// Where a property does not hold, and where there is no such reader.
pub fn run(name: &str, bytes: &[u8]) {
    let target = TARGETS.iter().find(|target| target.name == name);
    let Some(target) = target else {
        panic!("there is no reader {name:?}; add it to TARGETS");
    };
    (target.enter)(bytes);
}
