//! UDP relaying, tested on real sockets.

mod choice;
mod ends;
mod limits;
mod listeners;
mod migration;
mod plans;
mod relay;
