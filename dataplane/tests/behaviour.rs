//! What a relayed session does, asked of every driver with real sockets.

mod dispatch;
mod ends;
mod flow;
mod listeners;
mod plans;
