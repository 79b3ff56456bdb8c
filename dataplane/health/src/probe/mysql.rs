//! Probes of MySQL, MariaDB and Galera (MySQL documentation, "Connection Phase").
//!
//! ```text
//!   server: greeting ─▶ user and password ─▶ server: OK ─▶ query ─▶ QUIT
//!                                         ├─ server: error, most often "access denied"
//!                                         └─ server: another plugin, or more data ─▶ the plugin's reply ─▶ (again)
//! ```
//!
//! The probe always completes the handshake, with a well-formed reply even if it has no password. The server counts an aborted or malformed
//! handshake as a host error, and blocks the host after `max_connect_errors` in a row.

mod authentication;

use std::io;
use std::net::SocketAddr;

use guideway_plan::health::{Engine, TlsProbe};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use self::authentication::Authentication;
use super::database::Answer;
use super::{Context, Failure, MAX_RESPONSE_BYTES, Stream, tls};
use crate::credentials::Login;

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
/// Aurora's replicas set only the second variable.
const ROLE_QUERY: &[u8] = b"\x03SHOW GLOBAL VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only')";
/// A result has a column count, two columns, up to two rows and two EOFs.
const MAX_RESULT_PACKETS: usize = 7;

/// `ER_CON_COUNT_ERROR`, `ER_CANT_CREATE_THREAD`, `ER_TOO_MANY_USER_CONNECTIONS` and `ER_USER_LIMIT_REACHED`.
const FULL: [u16; 4] = [1040, 1135, 1203, 1226];

/// The errors of a login that no other login would avoid: Galera's `ER_UNKNOWN_COM_ERROR`, `ER_SERVER_SHUTDOWN`, MariaDB's
/// `ER_CONNECTION_KILLED` and MySQL's `ER_SERVER_OFFLINE_MODE`.
const NOT_SERVING: [u16; 4] = [1047, 1053, 1927, 3032];

/// Maximum number of authentication round trips, after which the probe fails.
const MAX_ROUND_TRIPS: usize = 5;

/// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x0008_8201;
const CLIENT_SSL: u32 = 0x0800;
const CLIENT_CONNECT_WITH_DB: u32 = 0x0008;

/// The start of a handshake response, which alone is an SSL request: the capabilities, packets up to 16 MiB, and UTF-8.
fn response_header(capabilities: u32) -> Vec<u8> {
    let mut header = capabilities.to_le_bytes().to_vec();
    header.extend((1u32 << 24).to_le_bytes());
    header.push(33);
    header.extend([0; 23]);
    header
}

/// Attempts to log in. The user need not exist.
pub(super) async fn attempt_login(stream: &mut TcpStream, target: SocketAddr) -> Result<(), Failure> {
    let greeting = read_greeting(stream, target).await?;
    converse(stream, target, &greeting, &Login::default(), Engine::MySql)
        .await
        .map(drop)
}

pub(super) async fn ask(cx: Context<'_>, settings: Option<&TlsProbe>, engine: Engine) -> Result<Answer, Failure> {
    let (target, login, mut stream) = (cx.target, &cx.credentials.login, cx.connect(true).await?);
    let mut greeting = read_greeting(&mut stream, target).await?;
    if let Some(settings) = settings.filter(|_| greeting.offers_tls) {
        greeting.uses_tls = true;
        send(
            &mut stream,
            target,
            greeting.sequence_id,
            &response_header(greeting.capabilities(login)),
        )
        .await?;
        greeting.sequence_id = greeting.sequence_id.wrapping_add(1);
        let mut stream = tls::handshake(cx, settings, stream).await?;
        return converse(&mut stream, target, &greeting, login, engine).await;
    }
    if cx.check.options.tls.is_some() {
        // The handshake must end, and the password must not be sent.
        converse(&mut stream, target, &greeting, &Login::default(), engine)
            .await
            .ok();
        return Err(Failure::NoTls { target });
    }
    let answer = converse(&mut stream, target, &greeting, login, engine).await;
    answer.inspect(|_| cx.sockets.release_stream(stream, target))
}

/// A Galera server that is cut off from its peers admits logins, and fails every write.
async fn converse(
    stream: &mut dyn Stream,
    target: SocketAddr,
    greeting: &Greeting,
    login: &Login,
    engine: Engine,
) -> Result<Answer, Failure> {
    if let Some(denial) = log_in(stream, target, greeting, login).await? {
        return Ok(Answer::Denied(format!(
            "MySQL error {}: {}",
            denial.code(),
            denial.message()
        )));
    }
    if engine == Engine::Galera {
        return match query(stream, target, GALERA_QUERY).await?.pop() {
            Some(state) if state == "Synced" => Ok(Answer::Writable),
            state => Err(Failure::GaleraState {
                target,
                state: state.unwrap_or_else(|| "off".to_owned()),
            }),
        };
    }
    match query(stream, target, ROLE_QUERY)
        .await?
        .iter()
        .all(|value| value == "OFF")
    {
        true => Ok(Answer::Writable),
        false => Ok(Answer::ReadOnly),
    }
}

/// Returns the second value of each row, and ends the session.
async fn query(stream: &mut dyn Stream, target: SocketAddr, command: &[u8]) -> Result<Vec<String>, Failure> {
    send(stream, target, u8::MAX, command).await?;
    let (mut ends, mut values) = (0, Vec::new());
    for _ in 0..MAX_RESULT_PACKETS {
        let packet = read(stream, target).await?;
        match packet.kind() {
            Some(ERROR) => return Err(packet.error(target)),
            Some(EOF) if ends == 1 => break,
            Some(EOF) => ends += 1,
            _ if ends == 1 => values.push(packet.second_column().ok_or(Failure::NotMySql { target })?),
            _ => {}
        }
    }
    quit(stream, target).await?;
    Ok(values)
}

/// The server's first packet, and the transport that has followed from it.
struct Greeting {
    sequence_id: u8,
    nonce: Vec<u8>,
    offers_tls: bool,
    uses_tls: bool,
}

impl Greeting {
    fn capabilities(&self, login: &Login) -> u32 {
        let tls = if self.uses_tls { CLIENT_SSL } else { 0 };
        CAPABILITIES | tls | login.database.as_ref().map_or(0, |_| CLIENT_CONNECT_WITH_DB)
    }
}

async fn read_greeting(stream: &mut TcpStream, target: SocketAddr) -> Result<Greeting, Failure> {
    let packet = read(stream, target).await?;
    match (
        packet.kind(),
        ParseBuf(&packet.payload).parse::<HandshakePacket<'_>>(()),
    ) {
        (Some(VERSION), Ok(handshake)) => Ok(Greeting {
            sequence_id: packet.sequence_id,
            nonce: handshake.nonce(),
            offers_tls: handshake.capabilities().bits() & CLIENT_SSL != 0,
            uses_tls: false,
        }),
        (Some(ERROR), _) => Err(packet.error(target)),
        _ => Err(Failure::NotMySql { target }),
    }
}

/// Returns the server's error if it denies the login. It asks for the account's plugin if that is not the one proposed here.
async fn log_in(
    stream: &mut dyn Stream,
    target: SocketAddr,
    greeting: &Greeting,
    login: &Login,
) -> Result<Option<Packet>, Failure> {
    let begin =
        |plugin: &AuthPlugin<'_>, nonce: &[u8]| Authentication::new(plugin, nonce, &login.password, greeting.uses_tls);
    let (mut authentication, proof) = begin(&AuthPlugin::MysqlNativePassword, &greeting.nonce)
        .reply(target, &greeting.nonce)
        .await?;
    let proof = proof.unwrap_or_default();
    let mut response = response_header(greeting.capabilities(login));
    response.extend(
        [
            login.user().as_bytes(),
            &[0, u8::try_from(proof.len()).unwrap_or_default()],
            &proof,
        ]
        .concat(),
    );
    response.extend(login.database.iter().flat_map(|name| name.bytes().chain([0])));
    response.extend(b"mysql_native_password\0");
    send(stream, target, greeting.sequence_id, &response).await?;
    for _ in 0..MAX_ROUND_TRIPS {
        let packet = read(stream, target).await?;
        let reply;
        (authentication, reply) = match packet.kind() {
            Some(OK) => return Ok(None),
            Some(ERROR) if packet.is_denial() => return Ok(Some(packet)),
            Some(ERROR) => return Err(packet.error(target)),
            Some(SWITCH) => {
                let switch: AuthSwitchRequest<'_> = ParseBuf(&packet.payload)
                    .parse(())
                    .map_err(|_| Failure::NotMySql { target })?;
                begin(&switch.auth_plugin(), switch.plugin_data())
                    .reply(target, switch.plugin_data())
                    .await?
            }
            Some(MORE) => authentication.reply(target, &packet.payload[1..]).await?,
            // MariaDB marks further data only where it could be taken for another packet.
            _ => authentication.reply(target, &packet.payload).await?,
        };
        if let Some(reply) = reply {
            send(stream, target, packet.sequence_id, &reply).await?;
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

    /// Whether an ERR packet refuses only this login.
    fn is_denial(&self) -> bool {
        !FULL.contains(&self.code()) && !NOT_SERVING.contains(&self.code())
    }

    fn error(&self, target: SocketAddr) -> Failure {
        let (code, message) = (self.code(), self.message());
        if FULL.contains(&code) {
            let message = format!("MySQL error {code}: {message}");
            return Failure::Full { target, message };
        }
        Failure::MySql { target, code, message }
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
