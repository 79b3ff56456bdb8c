//! The probe of Redis (Redis documentation, "Redis serialization protocol").

use guideway_plan::health::{DatabaseProbe, DatabaseRole, TlsProbe};
use tokio::io::AsyncWriteExt;

use super::database::{Answer, invalid};
use super::send_expect::read_more;
use super::{Context, Failure, Stream, find, tls, write};

/// A server at `maxclients` sends this as soon as it has accepted a connection, so it takes the place of any reply.
const FULL: &str = "ERR max number of clients";

pub(super) async fn ask(
    cx: Context<'_>,
    settings: Option<&TlsProbe>,
    probe: &DatabaseProbe,
) -> Result<Answer, Failure> {
    let mut stream: Box<dyn Stream> = match settings {
        Some(settings) => Box::new(tls::connect(cx, settings).await?),
        None => Box::new(cx.connect(false).await?),
    };
    let answer = converse(cx, &mut *stream, probe).await;
    // A server that reads a FIN before the reset logs no error.
    stream.shutdown().await.ok();
    answer
}

async fn converse(cx: Context<'_>, stream: &mut dyn Stream, probe: &DatabaseProbe) -> Result<Answer, Failure> {
    let login = &cx.credentials.login;
    if probe.secret.is_some() {
        let user = login.username.as_ref().map(String::as_bytes);
        let words = Vec::from_iter([&b"AUTH"[..]].into_iter().chain(user).chain([&*login.password]));
        if let Err(message) = call(cx, stream, &words, b"\r\n").await? {
            return Ok(Answer::Denied(message));
        }
    }
    // The server checks the login and its permissions before it says that it is loading. Every command that needs no permission also
    // works during the load.
    match call(cx, stream, &[b"PING"], b"\r\n").await? {
        Ok(_) => {}
        Err(message) if message.starts_with("NOAUTH") => return Ok(Answer::Denied(message)),
        Err(message) if !message.starts_with("NOPERM") => return Err(invalid(cx.target, message)),
        Err(_) if probe.requires_ping => {
            return Err(Failure::PingNotPermitted {
                target: cx.target,
                user: login.redis_user().to_owned(),
            });
        }
        Err(_) => {}
    }
    if probe.role == DatabaseRole::Any {
        return Ok(Answer::Writable);
    }
    // Unlike ROLE and INFO, it needs no permission. The role is its last field but one.
    let hello = call(cx, stream, &[b"HELLO", b"2"], b"\r\nmodules\r\n").await?;
    match find(
        &hello.map_err(|message| invalid(cx.target, message))?,
        b"\r\nrole\r\n$6\r\nmaster\r\n",
    ) {
        Some(_) => Ok(Answer::Writable),
        None => Ok(Answer::ReadOnly),
    }
}

/// Sends a command. Returns the reply up to `end`, or the command's error.
async fn call(
    cx: Context<'_>,
    stream: &mut dyn Stream,
    words: &[&[u8]],
    end: &[u8],
) -> Result<Result<Vec<u8>, String>, Failure> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    write(stream, cx.target, &request).await?;
    let mut reply = Vec::new();
    loop {
        read_more(stream, cx.target, &mut reply).await?;
        match (reply.first(), find(&reply, b"\r\n")) {
            (Some(b'-'), Some(length)) => {
                let message = String::from_utf8_lossy(&reply[1..length]).into_owned();
                if message.starts_with(FULL) {
                    let target = cx.target;
                    return Err(Failure::Full { target, message });
                }
                return Ok(Err(message));
            }
            (Some(b'+' | b'*'), _) if find(&reply, end).is_some() => return Ok(Ok(reply)),
            (Some(b'+' | b'*' | b'-'), _) => {}
            _ => return Err(invalid(cx.target, "it does not speak the Redis protocol")),
        }
    }
}
