//! Probes of MySQL, MariaDB and Galera (MySQL documentation, "Connection Phase").
//!
//! ```text
//!   server: greeting ─▶ user `guideway`, no password ─▶ server: OK ─▶ QUIT
//!                                                    ├─ server: error, most often "access denied"
//!                                                    └─ server: authentication switch ─▶ empty reply ─▶ (again)
//! ```
//!
//! The probe always completes the handshake. The server counts an aborted handshake as a host error, and blocks the
//! host after `max_connect_errors` in a row.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Failure, MAX_RESPONSE_BYTES};

/// Protocol version of every server since MySQL 3.21.
const VERSION: u8 = 10;
const OK: u8 = 0;
const ERROR: u8 = 0xff;
const MORE: u8 = 1;
const SWITCH: u8 = 0xfe;
/// Ends the columns of a result set, and then its rows.
const EOF: u8 = 0xfe;

/// `COM_QUERY`. The statement needs no privilege, and also works on a server that has lost its peers.
const GALERA_QUERY: &[u8] = b"\x03SHOW GLOBAL STATUS LIKE 'wsrep_local_state_comment'";
/// Its result has a column count, two columns, a row and two EOFs.
const MAX_RESULT_PACKETS: usize = 6;

/// `ER_CON_COUNT_ERROR` and `ER_SERVER_SHUTDOWN`, which real clients would get too.
const NOT_SERVING: [u16; 2] = [1040, 1053];

/// Maximum number of authentication round trips, after which the probe fails.
const MAX_ROUND_TRIPS: usize = 5;

/// The handshake response: `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION`,
/// `CLIENT_PLUGIN_AUTH`; packets up to 16 MiB; UTF-8.
fn handshake_response() -> Vec<u8> {
    let mut response = 0x0008_8201u32.to_le_bytes().to_vec();
    response.extend((1u32 << 24).to_le_bytes());
    response.push(33);
    response.extend([0; 23]);
    response.extend(b"guideway\0\0mysql_native_password\0");
    response
}

/// Attempts to log in. The user need not exist.
pub(super) async fn check_login(stream: &mut TcpStream, target: SocketAddr) -> Result<(), Failure> {
    match log_in(stream, target).await? {
        Login::Accepted => quit(stream, target).await,
        Login::Denied => Ok(()),
    }
}

/// Passes if the server is synced with a primary component. One that is cut off from its peers admits logins, and fails every write.
pub(super) async fn check_galera(stream: &mut TcpStream, target: SocketAddr) -> Result<(), Failure> {
    if log_in(stream, target).await? == Login::Denied {
        return Err(Failure::GaleraLogin { target });
    }
    send(stream, target, u8::MAX, GALERA_QUERY).await?;
    let (mut ends, mut state) = (0, "off".to_owned());
    for _ in 0..MAX_RESULT_PACKETS {
        let packet = read(stream, target).await?;
        match packet.kind() {
            Some(ERROR) => return Err(packet.error(target)),
            Some(EOF) if ends == 1 => break,
            Some(EOF) => ends += 1,
            _ if ends == 1 => state = packet.second_column().ok_or(Failure::NotMySql { target })?,
            _ => {}
        }
    }
    quit(stream, target).await?;
    match state.as_str() {
        "Synced" => Ok(()),
        _ => Err(Failure::GaleraState { target, state }),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Login {
    Accepted,
    Denied,
}

async fn log_in(stream: &mut TcpStream, target: SocketAddr) -> Result<Login, Failure> {
    let greeting = read(stream, target).await?;
    match greeting.kind() {
        Some(VERSION) => {}
        Some(ERROR) => return Err(greeting.error(target)),
        _ => return Err(Failure::NotMySql { target }),
    }
    send(stream, target, greeting.sequence_id, &handshake_response()).await?;
    for _ in 0..MAX_ROUND_TRIPS {
        let reply = read(stream, target).await?;
        match reply.kind() {
            Some(OK) => return Ok(Login::Accepted),
            Some(ERROR) if NOT_SERVING.contains(&reply.code()) => return Err(reply.error(target)),
            Some(ERROR) => return Ok(Login::Denied),
            Some(MORE | SWITCH) => send(stream, target, reply.sequence_id, &[]).await?,
            _ => return Err(Failure::NotMySql { target }),
        }
    }
    Err(Failure::NotMySql { target })
}

async fn quit(stream: &mut TcpStream, target: SocketAddr) -> Result<(), Failure> {
    send(stream, target, u8::MAX, &[1]).await?;
    // Wait for the server to close, or our reset could overtake the QUIT.
    let closed = stream.read(&mut [0]).await;
    closed.map(drop).map_err(|source| Failure::Broken { target, source })
}

/// A MySQL protocol packet.
#[derive(Debug)]
struct Packet {
    sequence_id: u8,
    payload: Vec<u8>,
}

impl Packet {
    fn kind(&self) -> Option<u8> {
        self.payload.first().copied()
    }

    /// The second value of a row whose values are shorter than 251 bytes.
    fn second_column(&self) -> Option<String> {
        let (first, rest) = self.payload.split_first()?;
        let (length, rest) = rest.get(usize::from(*first)..)?.split_first()?;
        Some(String::from_utf8_lossy(rest.get(..usize::from(*length))?).into_owned())
    }

    /// The error code of an ERR packet.
    fn code(&self) -> u16 {
        match self.payload.get(1..3) {
            Some(&[low, high]) => u16::from_le_bytes([low, high]),
            _ => 0,
        }
    }

    fn error(&self, target: SocketAddr) -> Failure {
        let message = self.payload.get(3..).unwrap_or_default();
        Failure::MySql {
            target,
            code: self.code(),
            message: String::from_utf8_lossy(message).into_owned(),
        }
    }
}

async fn read(stream: &mut TcpStream, target: SocketAddr) -> Result<Packet, Failure> {
    let broken = |source| Failure::Broken { target, source };
    let mut header = [0; 4];
    stream.read_exact(&mut header).await.map_err(broken)?;
    let [low, middle, high, sequence_id] = header;
    let length = usize::try_from(u32::from_le_bytes([low, middle, high, 0])).unwrap_or(usize::MAX);
    if length > MAX_RESPONSE_BYTES {
        return Err(Failure::NotMySql { target });
    }
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await.map_err(broken)?;
    Ok(Packet { sequence_id, payload })
}

/// Sends the packet that follows sequence ID `last`.
async fn send(stream: &mut TcpStream, target: SocketAddr, last: u8, payload: &[u8]) -> Result<(), Failure> {
    let length = u32::try_from(payload.len()).unwrap_or(0).to_le_bytes();
    let mut packet = vec![length[0], length[1], length[2], last.wrapping_add(1)];
    packet.extend_from_slice(payload);
    let sent = stream.write_all(&packet).await;
    sent.map_err(|source| Failure::Broken { target, source })
}
