//! HAProxy's protocol checks, as the exchanges that it sends. Guideway's own check types also pass a server that denies the login.

use guideway_resources::resource::{ActiveHealthCheck, ActiveHealthCheckType, HealthCheckMatch};

use crate::haproxy::config::Statement;
use crate::probe::{self, smtp_steps};
use crate::report::Problem;

/// An anonymous LDAPv3 BindRequest (RFC 4511, section 4.2).
const LDAP_BIND: &[u8] = b"\x30\x0c\x02\x01\x01\x60\x07\x02\x01\x03\x04\x00\x80\x00";

pub(super) fn probe(name: &str, option: &Statement<'_>) -> Result<ActiveHealthCheck, Problem> {
    let send = |bytes: &[u8]| probe::send(probe::data(bytes));
    let expect = |bytes: &[u8]| probe::expect(probe::literal(bytes));
    let steps = match (name, &option.args[..]) {
        ("ssl-hello-chk", _) => return Ok(probe::of_type(ActiveHealthCheckType::TLS)),
        ("mysql-check", []) => return Ok(probe::of_type(ActiveHealthCheckType::MySQL)),
        ("mysql-check", ["user", user] | ["user", user, "post-41"]) => {
            // The greeting has protocol version 10, and the reply to the login must not be an ERR packet.
            let no_error = probe::expect(HealthCheckMatch {
                invert: true,
                ..probe::literal(b"\0\0\x02\xff")
            });
            vec![expect(b"\0\0\0\x0a"), send(&mysql_login(user)), no_error]
        }
        // Any authentication request passes.
        ("pgsql-check", ["user", user]) => vec![send(&postgresql_startup(user)), expect(b"R\0\0\0")],
        ("redis-check", []) => vec![send(b"*1\r\n$4\r\nPING\r\n"), expect(b"+PONG\r\n")],
        ("smtpchk", [hello @ ("HELO" | "EHLO"), domain]) => smtp_steps(&format!("{hello} {domain}")),
        ("smtpchk", _) => smtp_steps("HELO localhost"),
        // The result code `success`.
        ("ldap-check", []) => vec![send(LDAP_BIND), expect(b"\x0a\x01\x00")],
        _ => return Err(Problem::unsupported(option.line, &format!("this `option {name}`"))),
    };
    Ok(probe::of_steps(steps))
}

/// A HandshakeResponse41 without a password, and COM_QUIT.
fn mysql_login(user: &str) -> Vec<u8> {
    let body = [
        b"\x00\x82\x00\x00\x00\x80\x00\x01\x21",
        &[0; 23][..],
        user.as_bytes(),
        b"\0\0",
    ]
    .concat();
    [&body.len().to_le_bytes()[..3], b"\x01", &body, b"\x01\0\0\0\x01"].concat()
}

/// A StartupMessage of protocol 3.0.
fn postgresql_startup(user: &str) -> Vec<u8> {
    let body = [b"\0\x03\0\0user\0", user.as_bytes(), b"\0\0"].concat();
    let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], &body].concat()
}
