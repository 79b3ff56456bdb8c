//! The probe of PostgreSQL and PgBouncer (PostgreSQL documentation, "Frontend/Backend Protocol").
//!
//! It runs a query, because PgBouncer admits a login while its database is down.

mod connection;
mod error;
pub(crate) mod scram;

use guideway_plan::health::TlsProbe;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::SCRAM_SHA_256;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;

use self::connection::{Connection, Reply};
use self::error::ServerError;
use self::scram::Scram;
use super::database::{Answer, invalid};
use super::{Context, Failure};
use crate::credentials::Login;

/// The question with which libpq finds a server that takes writes.
const QUERY: &str = "SHOW transaction_read_only";

pub(super) async fn ask(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<Answer, Failure> {
    let (mut connection, first_reply) = start(cx, settings).await?;
    let answer = match log_in(&mut connection, &cx.credentials.login, first_reply).await {
        Ok(None) => query(&mut connection).await,
        Ok(Some(denial)) => Ok(Answer::Denied(denial)),
        Err(failure) => Err(failure),
    };
    connection.close().await;
    answer
}

/// The server's message if it rejects the connection before any authentication, as `pg_hba.conf` does.
pub(super) async fn rejection(cx: Context<'_>, settings: &TlsProbe) -> Result<Option<String>, Failure> {
    let (connection, first_reply) = start(cx, Some(settings)).await?;
    connection.close().await;
    match first_reply {
        Ok(_) => Ok(None),
        Err(error) if error.is_denial() => Ok(Some(error.text)),
        Err(error) => Err(error.into_failure(cx.target)),
    }
}

/// Connects, and returns the reply to the startup message.
///
/// A server that offers TLS may admit a client only without it, by `hostnossl`. So unless the check requires TLS, a rejection is
/// followed by a plain connection, as with libpq's `sslmode=prefer`. A wrong password is not, since that would only expose it.
async fn start(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<(Connection, Reply), Failure> {
    let is_rejection = |reply: &Reply| reply.as_ref().is_err_and(ServerError::is_denial);
    let (connection, reply) = send_startup(cx, settings).await?;
    if !is_rejection(&reply) || !connection.uses_tls || cx.check.options.tls.is_some() {
        return Ok((connection, reply));
    }
    connection.close().await;
    let (plain, plain_reply) = send_startup(cx, None).await?;
    if is_rejection(&plain_reply) {
        // The first rejection is the one that clients with TLS get.
        return Ok((plain, reply));
    }
    Ok((plain, plain_reply))
}

async fn send_startup(cx: Context<'_>, settings: Option<&TlsProbe>) -> Result<(Connection, Reply), Failure> {
    let login = &cx.credentials.login;
    let parameters = [
        ("user", login.user()),
        ("database", login.database.as_deref().unwrap_or("postgres")),
    ];
    let mut connection = Connection::open(cx, settings).await?;
    connection
        .send(|out| frontend::startup_message(parameters, out))
        .await?;
    let reply = connection.receive().await?;
    Ok((connection, reply))
}

/// Returns the reason if the server denies the login.
async fn log_in(connection: &mut Connection, login: &Login, mut reply: Reply) -> Result<Option<String>, Failure> {
    let password = &*login.password;
    loop {
        match reply {
            Ok(Message::ReadyForQuery(_)) => return Ok(None),
            Ok(
                Message::AuthenticationCleartextPassword
                | Message::AuthenticationMd5Password(_)
                | Message::AuthenticationSasl(_),
            ) if password.is_empty() => return Ok(Some("it asks for a password".to_owned())),
            Ok(Message::AuthenticationCleartextPassword) => {
                connection.send(|out| frontend::password_message(password, out)).await?;
            }
            Ok(Message::AuthenticationMd5Password(body)) => {
                let hash = md5_hash(login.user().as_bytes(), password, body.salt());
                connection
                    .send(|out| frontend::password_message(hash.as_bytes(), out))
                    .await?;
            }
            Ok(Message::AuthenticationSasl(_)) => {
                if let Err(error) = exchange_scram(connection, login).await? {
                    return denial(connection, error);
                }
            }
            Ok(
                Message::AuthenticationOk
                | Message::ParameterStatus(_)
                | Message::BackendKeyData(_)
                | Message::NoticeResponse(_),
            ) => {}
            Ok(_) => return Ok(Some("it needs another method than SCRAM, MD5 or a password".to_owned())),
            Err(error) => return denial(connection, error),
        }
        reply = connection.receive().await?;
    }
}

fn denial(connection: &Connection, error: ServerError) -> Result<Option<String>, Failure> {
    if error.is_denial() {
        Ok(Some(error.text))
    } else {
        Err(error.into_failure(connection.target))
    }
}

/// Succeeds once each side has proved that it knows the password.
async fn exchange_scram(connection: &mut Connection, login: &Login) -> Result<Result<(), ServerError>, Failure> {
    let target = connection.target;
    let scram = Scram::new(target)?;
    let first = scram.first_message();
    connection
        .send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, first.as_bytes(), out))
        .await?;
    let response = match connection.receive().await? {
        Ok(Message::AuthenticationSaslContinue(body)) => scram.respond(target, login, body.data()).await?,
        Ok(_) => return Err(invalid(target, "a SCRAM message is out of order")),
        Err(error) => return Ok(Err(error)),
    };
    connection
        .send(|out| frontend::sasl_response(response.message.as_bytes(), out))
        .await?;
    match connection.receive().await? {
        Ok(Message::AuthenticationSaslFinal(body)) if body.data() == response.expected.as_bytes() => Ok(Ok(())),
        Ok(_) => Err(invalid(target, "it does not prove that it knows the password")),
        Err(error) => Ok(Err(error)),
    }
}

async fn query(connection: &mut Connection) -> Result<Answer, Failure> {
    let target = connection.target;
    let mut answer = None;
    connection.send(|out| frontend::query(QUERY, out)).await?;
    loop {
        match connection.receive().await? {
            Ok(Message::DataRow(row)) if row.buffer().ends_with(b"off") => answer = Some(Answer::Writable),
            Ok(Message::DataRow(_)) => answer = Some(Answer::ReadOnly),
            Ok(Message::ReadyForQuery(_)) => break,
            Ok(_) => {}
            Err(error) => return Err(error.into_failure(target)),
        }
    }
    connection
        .send(|out| {
            frontend::terminate(out);
            Ok(())
        })
        .await?;
    answer.ok_or_else(|| invalid(target, "the query returned no row"))
}
