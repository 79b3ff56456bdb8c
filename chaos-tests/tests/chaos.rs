//! Nothing moves or is lost under random schedules of changes and faults.

mod hosts;
mod nodes;
