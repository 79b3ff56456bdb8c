//! Probes of MySQL, MariaDB and Galera (MySQL documentation, "Connection Phase").
//!
//! ```text
//!   server: greeting ─▶ user `guideway`, no password ─▶ server: OK ─▶ QUIT
//!                                                    ├─ server: error, most often "access denied"
//!                                                    └─ server: authentication switch ─▶ empty reply ─▶ (again)
//! ```
//!
//! The Galera probe uses TLS if the server offers it, because its login must succeed under `require_secure_transport`.
//!
//! The probe always completes the handshake. The server counts an aborted handshake as a host error, and blocks the
//! host after `max_connect_errors` in a row.

use std::io;
use std::net::SocketAddr;

use guideway_plan::health::{TlsProbe, Trust};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Context, Failure, MAX_RESPONSE_BYTES, Stream, tls};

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

/// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x0008_8201;
const CLIENT_SSL: u16 = 0x0800;

/// The start of a handshake response, which alone is an SSL request: the capabilities, packets up to 16 MiB, and UTF-8.
fn response_header(capabilities: u32) -> Vec<u8> {
    let mut header = capabilities.to_le_bytes().to_vec();
    header.extend((1u32 << 24).to_le_bytes());
    header.push(33);
    header.extend([0; 23]);
    header
}

/// Attempts to log in. The user need not exist.
pub(super) async fn check_login(stream: &mut TcpStream, target: SocketAddr) -> Result<(), Failure> {
    let greeting = read_greeting(stream, target).await?;
    match log_in(stream, target, greeting.sequence_id, CAPABILITIES).await? {
        Login::Accepted => quit(stream, target).await,
        Login::Denied(_) => Ok(()),
    }
}

/// Passes if the server is synced with a primary component. One that is cut off from its peers admits logins, and fails every write.
///
/// TLS is mandatory if the check configures it. Otherwise any certificate is accepted, and a server whose TLS is too old for this
/// client is asked again without it.
pub(super) async fn check_galera(cx: Context<'_>) -> Result<(), Failure> {
    if let Some(settings) = &cx.check.options.tls {
        return connect_galera(cx, Some(settings)).await;
    }
    let unverified = TlsProbe {
        server_name: None,
        trust: Trust::Anyone,
    };
    match connect_galera(cx, Some(&unverified)).await {
        Err(handshake @ Failure::Tls { .. }) => match connect_galera(cx, None).await {
            Err(Failure::GaleraLogin { .. }) => Err(handshake),
            result => result,
        },
        result => result,
    }
}

async fn connect_galera(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<(), Failure> {
    let (target, mut stream) = (cx.target, cx.connect(true).await?);
    let greeting = read_greeting(&mut stream, target).await?;
    let Some(settings) = settings.filter(|_| greeting.offers_tls()) else {
        let result = query_state(&mut stream, target, greeting.sequence_id, CAPABILITIES).await;
        return match cx.check.options.tls {
            Some(_) => Err(Failure::NoMySqlTls { target }),
            None => result.inspect(|()| cx.sockets.release_stream(stream, target)),
        };
    };
    let capabilities = CAPABILITIES | u32::from(CLIENT_SSL);
    send(
        &mut stream,
        target,
        greeting.sequence_id,
        &response_header(capabilities),
    )
    .await?;
    let mut stream = tls::handshake(cx, settings, stream).await?;
    query_state(&mut stream, target, greeting.sequence_id.wrapping_add(1), capabilities).await
}

async fn query_state(stream: &mut dyn Stream, target: SocketAddr, last: u8, capabilities: u32) -> Result<(), Failure> {
    if let Login::Denied(reply) = log_in(stream, target, last, capabilities).await? {
        let (code, message) = (reply.code(), reply.message());
        return Err(Failure::GaleraLogin { target, code, message });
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

#[derive(Debug)]
enum Login {
    Accepted,
    /// With the server's error.
    Denied(Packet),
}

async fn read_greeting(stream: &mut TcpStream, target: SocketAddr) -> Result<Packet, Failure> {
    let greeting = read(stream, target).await?;
    match greeting.kind() {
        Some(VERSION) => Ok(greeting),
        Some(ERROR) => Err(greeting.error(target)),
        _ => Err(Failure::NotMySql { target }),
    }
}

/// Sends the handshake response that follows sequence ID `last`.
async fn log_in(stream: &mut dyn Stream, target: SocketAddr, last: u8, capabilities: u32) -> Result<Login, Failure> {
    let mut response = response_header(capabilities);
    response.extend(b"guideway\0\0mysql_native_password\0");
    send(stream, target, last, &response).await?;
    for _ in 0..MAX_ROUND_TRIPS {
        let reply = read(stream, target).await?;
        match reply.kind() {
            Some(OK) => return Ok(Login::Accepted),
            Some(ERROR) if NOT_SERVING.contains(&reply.code()) => return Err(reply.error(target)),
            Some(ERROR) => return Ok(Login::Denied(reply)),
            Some(MORE | SWITCH) => send(stream, target, reply.sequence_id, &[]).await?,
            _ => return Err(Failure::NotMySql { target }),
        }
    }
    Err(Failure::NotMySql { target })
}

async fn quit(stream: &mut dyn Stream, target: SocketAddr) -> Result<(), Failure> {
    send(stream, target, u8::MAX, &[1]).await?;
    // Wait for the server to close, or our reset could overtake the QUIT.
    match stream.read(&mut [0]).await {
        // Servers close TLS without close_notify.
        Err(source) if source.kind() != io::ErrorKind::UnexpectedEof => Err(Failure::Broken { target, source }),
        Ok(_) | Err(_) => Ok(()),
    }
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

    /// The message of an ERR packet, without the SQL state that may precede it.
    fn message(&self) -> String {
        let rest = self.payload.get(3..).unwrap_or_default();
        let message = rest.strip_prefix(b"#").and_then(|rest| rest.get(5..));
        String::from_utf8_lossy(message.unwrap_or(rest)).into_owned()
    }

    fn error(&self, target: SocketAddr) -> Failure {
        let (code, message) = (self.code(), self.message());
        Failure::MySql { target, code, message }
    }

    /// Whether a greeting has `CLIENT_SSL`. The capabilities follow the version, a connection ID, eight bytes of salt and a filler.
    fn offers_tls(&self) -> bool {
        let rest = self.payload.splitn(2, |byte| *byte == 0).nth(1);
        let capabilities = rest.and_then(|rest| rest.get(13..)?.first_chunk());
        capabilities.is_some_and(|bytes| u16::from_le_bytes(*bytes) & CLIENT_SSL != 0)
    }
}

async fn read(stream: &mut dyn Stream, target: SocketAddr) -> Result<Packet, Failure> {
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
async fn send(stream: &mut dyn Stream, target: SocketAddr, last: u8, payload: &[u8]) -> Result<(), Failure> {
    let length = u32::try_from(payload.len()).unwrap_or(0).to_le_bytes();
    let mut packet = vec![length[0], length[1], length[2], last.wrapping_add(1)];
    packet.extend_from_slice(payload);
    let broken = |source| Failure::Broken { target, source };
    stream.write_all(&packet).await.map_err(broken)?;
    stream.flush().await.map_err(broken)
}
