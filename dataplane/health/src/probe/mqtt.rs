//! The MQTT probe: a CONNECT without a login (MQTT 3.1.1, sections 3.1 and 3.2).

use std::net::SocketAddr;

use super::send_expect::read_more;
use super::{Failure, Stream, write};

/// With a clean session, a keep-alive of 60 s and an empty client identifier.
const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0";
const CONNACK: u8 = 0x20;
const CONNACK_BYTES: usize = 4;

/// The other return codes accept the client, or refuse only its version, identifier or login.
const SERVER_UNAVAILABLE: u8 = 3;
const LAST_RETURN_CODE: u8 = 5;

pub(super) async fn run(stream: &mut dyn Stream, target: SocketAddr) -> Result<(), Failure> {
    write(stream, target, CONNECT).await?;
    let mut received = Vec::new();
    while received.len() < CONNACK_BYTES {
        read_more(stream, target, &mut received).await?;
    }
    match received[..] {
        [CONNACK, 2, 0, SERVER_UNAVAILABLE, ..] => Err(Failure::Server {
            target,
            message: "server unavailable".to_owned(),
        }),
        [CONNACK, 2, 0, ..=LAST_RETURN_CODE, ..] => Ok(()),
        _ => Err(Failure::NotExpected {
            target,
            bytes: received.len(),
        }),
    }
}
