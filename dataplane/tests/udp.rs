//! UDP relaying, tested on real sockets.

mod choice;
mod ends;
mod handover;
mod limits;
mod listeners;
mod plans;
mod relay;
