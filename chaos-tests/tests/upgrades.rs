//! Upgrades and other planned work lose no connection.

pub(crate) mod floating;
mod in_place;
pub(crate) mod planned_work;
mod tls;
