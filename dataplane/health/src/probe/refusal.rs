//! Finds out whether a database refuses a NAT source address that it would have to admit.

use std::net::SocketAddr;

use guideway_plan::health::{CheckTarget, Engine, Probe, TlsProbe, Trust};
use tokio::sync::Notify;

use super::sockets::Sockets;
use super::{Context, Credentials, Failure, mysql, postgresql};

/// `ER_HOST_IS_BLOCKED` and `ER_HOST_NOT_PRIVILEGED`
const HOST_REFUSED: [u16; 2] = [1129, 1130];
const MAX_MESSAGE_CHARS: usize = 160;

/// The server's quoted message and the remedy, if it refuses `source`. `own` has the address of the health checks.
pub(crate) async fn find(
    watched: &CheckTarget,
    source: SocketAddr,
    own: &Sockets,
    credentials: &Credentials,
) -> Result<Option<String>, String> {
    let cx = Context {
        target: watched.endpoint,
        check: &watched.check,
        sockets: &Sockets::bound_to(source),
        credentials,
        connected: &Notify::new(),
    };
    let (message, remedy) = match &watched.check.probe {
        Probe::Database(probe) if probe.engine == Engine::PostgreSql => {
            (of_postgresql(cx, own).await, "allow that address in pg_hba.conf")
        }
        _ => (
            of_mysql(cx).await,
            "run FLUSH HOSTS and raise max_connect_errors, or allow that address in its accounts",
        ),
    };
    let message = message.map_err(|failure| failure.to_string())?;
    Ok(message.map(|message| {
        format!(
            "{:?}; {remedy}",
            String::from_iter(message.chars().take(MAX_MESSAGE_CHARS))
        )
    }))
}

async fn of_mysql(cx: Context<'_>) -> Result<Option<String>, Failure> {
    match mysql::attempt_login(&mut cx.connect(true).await?, cx.target).await {
        Ok(()) => Ok(None),
        Err(Failure::MySql { code, message, .. }) if HOST_REFUSED.contains(&code) => Ok(Some(message)),
        Err(failure) => Err(failure),
    }
}

/// A server that rejects the node's own address too has no rule for the check's user, which says nothing about its clients.
async fn of_postgresql(cx: Context<'_>, own: &Sockets) -> Result<Option<String>, Failure> {
    let unverified = TlsProbe {
        server_name: None,
        trust: Trust::Anyone,
    };
    let tls = cx.check.options.tls.as_deref().unwrap_or(&unverified);
    let Some(message) = postgresql::rejection(cx, tls).await? else {
        return Ok(None);
    };
    let is_own_rejected = postgresql::rejection(Context { sockets: own, ..cx }, tls)
        .await?
        .is_some();
    Ok((!is_own_rejected).then_some(message))
}
