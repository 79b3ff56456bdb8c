//! What the node and its command line both need from the operating system: clock, signals, files, other processes and the terminal.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the binary's own crates use it, and a clear name needs no comment"
)]

pub mod capabilities;
pub mod channel;
pub mod clock;
pub mod egress;
pub mod file_owner;
pub mod input;
pub mod parent_watch;
pub mod private_file;
pub mod process_tree;
pub mod signals;
pub mod text;
