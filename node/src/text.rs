//! Formats text for terminals, shells and URLs.

pub(crate) mod columns;
pub(crate) mod duration;
pub(crate) mod node_name;
pub(crate) mod percent;
pub(crate) mod shell;
pub(crate) mod stdout;
pub(crate) mod terminal;
