//! Guideway's resource types, with their defaults, validation and schemas, and the settings that they stand for.
//!
//! Pure: no I/O, no clock, no randomness, no async.
#![forbid(unsafe_code)]

pub mod certificate;
mod decode;
mod dialect;
pub mod duration;
pub mod fields;
mod format;
pub mod generated;
pub mod inheritance;
pub mod kind;
pub mod level;
pub mod meta;
pub mod mirror;
pub mod name;
pub mod network;
pub mod object;
pub mod parts;
mod pem;
pub mod probe;
pub mod quantity;
pub mod quota;
pub mod resource;
pub mod schema;
pub mod sealing;
pub mod settings;
pub mod srv;
pub mod validation;

pub use self::format::{SERVER_NAME_RULE, is_server_name};
pub use crate::kind::Kind;
pub use crate::object::{Object, ObjectKey};
