//! The schedule of probes, and probes against real sockets, through the public interface.

mod prober;
mod schedule;
mod tls;
