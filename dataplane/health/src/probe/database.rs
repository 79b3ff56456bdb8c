//! The steps that the database probes share: the choice of TLS, a denied login, and the server's role.

use std::net::SocketAddr;

use guideway_plan::health::{DatabaseProbe, DatabaseRole, Engine, TlsProbe, Trust};

use super::{Context, Failure, mysql, postgresql, redis};

/// The result of a login and its query.
pub(super) enum Answer {
    Writable,
    ReadOnly,
    /// With the server's message.
    Denied(String),
}

/// The probe of a user without a password, which every server's role passes.
pub(super) fn anonymous(engine: Engine) -> DatabaseProbe {
    DatabaseProbe {
        engine,
        role: DatabaseRole::Any,
        secret: None,
        requires_ping: false,
    }
}

pub(super) async fn run(cx: Context<'_>, probe: &DatabaseProbe) -> Result<(), Failure> {
    let target = cx.target;
    match (ask(cx, probe).await?, probe.role) {
        (Answer::Denied(_), _) if probe.accepts_denial() => Ok(()),
        (Answer::Denied(message), _) => Err(denied(cx, probe, message)),
        (Answer::ReadOnly, DatabaseRole::Primary) => Err(Failure::ReadOnly { target }),
        (Answer::Writable, DatabaseRole::Replica) => Err(Failure::Writable { target }),
        (Answer::ReadOnly | Answer::Writable, _) => Ok(()),
    }
}

/// TLS is mandatory if the check configures it. Otherwise a login that must succeed uses it where the server offers it, with any
/// certificate, and a server whose TLS is too old for this client is asked again without it.
async fn ask(cx: Context<'_>, probe: &DatabaseProbe) -> Result<Answer, Failure> {
    let connect = async |tls: Option<&TlsProbe>| match probe.engine {
        Engine::PostgreSql => postgresql::ask(cx, tls).await,
        Engine::MySql | Engine::Galera => mysql::ask(cx, tls, probe.engine).await,
        Engine::Redis => redis::ask(cx, tls, probe).await,
    };
    let configured = cx.check.options.tls.as_deref();
    // Redis cannot offer TLS on a plain connection.
    if configured.is_some() || probe.accepts_denial() || probe.engine == Engine::Redis {
        return connect(configured).await;
    }
    let unverified = TlsProbe {
        server_name: None,
        trust: Trust::Anyone,
    };
    match connect(Some(&unverified)).await {
        Err(handshake @ Failure::Tls { .. }) => match connect(None).await {
            Ok(Answer::Denied(_)) => Err(handshake),
            result => result,
        },
        result => result,
    }
}

fn denied(cx: Context<'_>, probe: &DatabaseProbe, message: String) -> Failure {
    let login = &cx.credentials.login;
    let user = match probe.engine {
        Engine::Redis => login.redis_user(),
        Engine::PostgreSql | Engine::MySql | Engine::Galera => login.user(),
    };
    Failure::Denied {
        target: cx.target,
        user: user.to_owned(),
        message,
        remedy: match probe.secret {
            Some(_) => "correct its account or Secret",
            None => "give a login with --check-secret or secretRef",
        },
    }
}

/// The failure of a server that breaks its protocol.
pub(super) fn invalid(target: SocketAddr, problem: impl std::fmt::Display) -> Failure {
    let message = problem.to_string();
    Failure::Server { target, message }
}

/// Runs a step of a login off the prober's thread. The server chooses how often some of them hash the password.
pub(super) async fn hashing<T: Send + 'static>(
    target: SocketAddr,
    step: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(step)
        .await
        .map_err(|error| invalid(target, error))
}
