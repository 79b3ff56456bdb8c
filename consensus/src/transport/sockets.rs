//! The peer transport's socket types: tokio's, or simulated ones for `consensus/turmoil`.

#[cfg(not(feature = "turmoil"))]
pub(super) use tokio::net::{TcpListener, TcpStream};
#[cfg(feature = "turmoil")]
pub(super) use turmoil::net::{TcpListener, TcpStream};
