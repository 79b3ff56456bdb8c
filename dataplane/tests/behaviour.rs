//! TCP relaying, tested with every driver on real sockets.

mod dispatch;
mod ends;
mod flow;
mod listeners;
mod plans;
