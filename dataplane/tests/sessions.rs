//! Which endpoint a session goes to while tables change, what is remembered for that, and how sessions look from outside.

mod affinity;
mod ejection;
mod inspection;
mod pins;
mod redispatch;
mod scene;
mod stale;
mod walk;
