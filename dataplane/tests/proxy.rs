//! What PROXY headers do, asked of every driver with real sockets: those that clients come with, and those that endpoints get.

mod arriving;
mod datagrams;
mod leading;
mod scene;
mod secured;
