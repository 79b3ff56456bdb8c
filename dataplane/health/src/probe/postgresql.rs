//! The probe of PostgreSQL and PgBouncer (PostgreSQL documentation, "Frontend/Backend Protocol").
//!
//! It runs a query, because PgBouncer admits a login while its database is down.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use guideway_plan::health::TlsProbe;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::database::{Answer, hashing, invalid};
use super::{Context, Failure, MAX_RESPONSE_BYTES, Stream, tls, write};
use crate::credentials::Login;

/// The question with which libpq finds a server that takes writes.
const QUERY: &str = "SHOW transaction_read_only";

pub(super) async fn ask(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<Answer, Failure> {
    let target = cx.target;
    let mut connection = Connection {
        stream: connect(cx, settings).await?,
        target,
    };
    let answer = match connection.log_in(&cx.credentials.login).await? {
        Some(denial) => Answer::Denied(denial),
        None => connection.query().await?,
    };
    // A server that reads a FIN before the reset logs no error. It may have closed first.
    connection.stream.shutdown().await.ok();
    Ok(answer)
}

/// The server's message if it rejects the connection before any authentication, as `pg_hba.conf` does.
pub(super) async fn rejection(cx: Context<'_>, settings: &TlsProbe) -> Result<Option<String>, Failure> {
    let mut connection = Connection {
        stream: connect(cx, Some(settings)).await?,
        target: cx.target,
    };
    connection.start(&cx.credentials.login).await?;
    let reply = connection.receive().await?;
    connection.stream.shutdown().await.ok();
    match reply {
        Ok(_) => Ok(None),
        Err((code, text)) if is_denial(&code, &text) => Ok(Some(text)),
        Err((_, text)) => Err(invalid(cx.target, text)),
    }
}

async fn connect(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<Box<dyn Stream>, Failure> {
    let (target, mut stream) = (cx.target, cx.connect(false).await?);
    let Some(settings) = settings else {
        return Ok(Box::new(stream));
    };
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    write(&mut stream, target, &request).await?;
    match stream
        .read_u8()
        .await
        .map_err(|source| Failure::Broken { target, source })?
    {
        b'S' => Ok(Box::new(tls::handshake(cx, settings, stream).await?)),
        _ if cx.check.options.tls.is_some() => Err(Failure::NoTls { target }),
        _ => Ok(Box::new(stream)),
    }
}

struct Connection {
    stream: Box<dyn Stream>,
    target: SocketAddr,
}

/// A message from the server, or the SQLSTATE and the text of its error.
type Reply = Result<Message, (String, String)>;

impl Connection {
    async fn start(&mut self, login: &Login) -> Result<(), Failure> {
        let parameters = [
            ("user", login.user()),
            ("database", login.database.as_deref().unwrap_or("postgres")),
        ];
        self.send(|out| frontend::startup_message(parameters, out)).await
    }

    /// Returns the reason if the server denies the login.
    async fn log_in(&mut self, login: &Login) -> Result<Option<String>, Failure> {
        let (target, user, password) = (self.target, login.user(), &*login.password);
        self.start(login).await?;
        let (mut scram, mut is_verified) = (None, true);
        loop {
            match self.receive().await? {
                Ok(Message::ReadyForQuery(_)) if is_verified => return Ok(None),
                Ok(
                    Message::AuthenticationCleartextPassword
                    | Message::AuthenticationMd5Password(_)
                    | Message::AuthenticationSasl(_),
                ) if password.is_empty() => {
                    return Ok(Some("it asks for a password".to_owned()));
                }
                Ok(Message::AuthenticationCleartextPassword) => {
                    self.send(|out| frontend::password_message(password, out)).await?
                }
                Ok(Message::AuthenticationMd5Password(body)) => {
                    let hash = md5_hash(user.as_bytes(), password, body.salt());
                    self.send(|out| frontend::password_message(hash.as_bytes(), out))
                        .await?;
                }
                Ok(Message::AuthenticationSasl(_)) => {
                    let first = scram
                        .insert(ScramSha256::new(password, ChannelBinding::unsupported()))
                        .message();
                    is_verified = false;
                    self.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, first, out))
                        .await?;
                }
                Ok(Message::AuthenticationSaslContinue(body)) => {
                    let mut state = scram
                        .take()
                        .ok_or_else(|| invalid(target, "a SCRAM message is out of order"))?;
                    let updated = hashing(target, move || state.update(body.data()).map(|()| state)).await?;
                    let proof = scram.insert(updated.map_err(|error| invalid(target, error))?).message();
                    self.send(|out| frontend::sasl_response(proof, out)).await?;
                }
                Ok(Message::AuthenticationSaslFinal(body)) => {
                    is_verified = scram.take().is_some_and(|mut state| state.finish(body.data()).is_ok());
                }
                Ok(
                    Message::AuthenticationOk
                    | Message::ParameterStatus(_)
                    | Message::BackendKeyData(_)
                    | Message::NoticeResponse(_),
                ) => {}
                Ok(_) => return Ok(Some("it needs another method than SCRAM, MD5 or a password".to_owned())),
                Err((code, text)) if is_denial(&code, &text) => return Ok(Some(text)),
                Err((_, text)) => return Err(invalid(target, text)),
            }
        }
    }

    async fn query(&mut self) -> Result<Answer, Failure> {
        let (target, mut answer) = (self.target, None);
        self.send(|out| frontend::query(QUERY, out)).await?;
        loop {
            match self.receive().await?.map_err(|(_, text)| invalid(target, text))? {
                Message::DataRow(row) if row.buffer().ends_with(b"off") => answer = Some(Answer::Writable),
                Message::DataRow(_) => answer = Some(Answer::ReadOnly),
                Message::ReadyForQuery(_) => break,
                _ => {}
            }
        }
        let mut goodbye = BytesMut::new();
        frontend::terminate(&mut goodbye);
        write(&mut *self.stream, target, &goodbye).await?;
        answer.ok_or_else(|| invalid(target, "the query returned no row"))
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), Failure> {
        let mut message = BytesMut::new();
        encode(&mut message).map_err(|error| invalid(self.target, error))?;
        write(&mut *self.stream, self.target, &message).await
    }

    async fn receive(&mut self) -> Result<Reply, Failure> {
        let target = self.target;
        let broken = |source| Failure::Broken { target, source };
        let other_protocol = || invalid(target, "it does not speak the PostgreSQL protocol");
        let mut header = [0; 5];
        self.stream.read_exact(&mut header).await.map_err(broken)?;
        let [kind, length @ ..] = header;
        let length = usize::try_from(u32::from_be_bytes(length)).ok();
        let length = length
            .filter(|length| (4..MAX_RESPONSE_BYTES).contains(length))
            .ok_or_else(other_protocol)?;
        let mut message = BytesMut::from(&header[..]);
        message.resize(1 + length, 0);
        self.stream.read_exact(&mut message[5..]).await.map_err(broken)?;
        if kind == b'E' {
            let field = |tag: u8| {
                let found = message[5..]
                    .split(|byte| *byte == 0)
                    .find_map(|field| field.strip_prefix(&[tag]));
                String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
            };
            return Ok(Err((field(b'C'), field(b'M'))));
        }
        Message::parse(&mut message)
            .ok()
            .flatten()
            .map(Ok)
            .ok_or_else(other_protocol)
    }
}

/// Class 28 is a failed authorization, 3D000 an unknown database, and 42501 a missing right to connect. PgBouncer has one code for all its
/// errors, and names the server in those that are not the client's.
fn is_denial(code: &str, text: &str) -> bool {
    code.starts_with("28") || ["3D000", "42501"].contains(&code) || (code == "08P01" && !text.contains("server"))
}
