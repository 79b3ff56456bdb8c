//! Formats text for terminals, shells and URLs.

pub mod columns;
pub mod duration;
pub mod percent;
pub mod shell;
pub mod stdout;
pub mod terminal;
