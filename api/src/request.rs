//! A parsed request: who sent it, what it names, and the form of response that it asks for.

pub(crate) mod caller;
pub(crate) mod cookie;
pub(crate) mod credential;
pub(crate) mod selection;
pub(crate) mod table;
pub(crate) mod target;
pub(crate) mod view;
