//! Parses field selectors.

use std::time::Duration;

use guideway_resources::quantity::quantity;

use super::{AddressMatch, Bound, Field, Named, ServerMatch, Test};
use crate::node::Protocol;
use crate::plan::Why;
use crate::session::{SessionQueryError, SessionState};

/// Maximum terms in one selector.
const MAX_TERMS: usize = 32;

/// The error message for an unknown field.
const FIELDS: &str = "must be one of node, listener, gateway, route, namespace, endpoint, client, protocol, state, sni, \
                      why, age, idle, bytes, port, source, address, survives, id";

/// Finds a server by its name.
pub(super) type Servers<'a> = &'a dyn Fn(&str) -> Option<ServerMatch>;

pub(super) fn tests(selector: &str, servers: Servers<'_>) -> Result<Vec<Test>, SessionQueryError> {
    let mut tests = Vec::new();
    for term in terms(selector) {
        if tests.len() == MAX_TERMS {
            return Err(invalid("fieldSelector", selector, "must have at most 32 terms"));
        }
        tests.push(test(&term, servers)?);
    }
    Ok(tests)
}

/// A comparison operator.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    Unequal,
    More,
    Less,
}

/// Splits a selector into terms, and unescapes `,`, `=` and `\` in values.
fn terms(selector: &str) -> Vec<String> {
    let mut terms = vec![String::new()];
    let mut letters = selector.chars();
    while let Some(letter) = letters.next() {
        let last = terms.len() - 1;
        match letter {
            ',' => terms.push(String::new()),
            '\\' => terms[last].extend(letters.next()),
            other => terms[last].push(other),
        }
    }
    terms.retain(|term| !term.trim().is_empty());
    terms
}

fn test(term: &str, servers: Servers<'_>) -> Result<Test, SessionQueryError> {
    let index = term.find(['=', '!', '<', '>']);
    let (name, rest) = term.split_at(index.unwrap_or(term.len()));
    let signs = [
        ("==", Operator::Equal),
        ("=>", Operator::More),
        ("=<", Operator::Less),
        ("=", Operator::Equal),
        ("!=", Operator::Unequal),
        (">", Operator::More),
        ("<", Operator::Less),
    ];
    let found = signs
        .iter()
        .find_map(|(sign, operator)| Some((*operator, rest.strip_prefix(sign)?)));
    let Some((operator, value)) = found else {
        let rule = "must be a field, one of =, !=, > and <, and a value, such as client=10.0.0.0/8 or age>5m";
        return Err(invalid("fieldSelector", term, rule));
    };
    let (name, value) = (name.trim(), value.trim());
    // Accept both a Session's full field paths and their short forms.
    let short = ["metadata.", "spec.", "status."]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix));
    field(short.unwrap_or(name), operator, value, servers)
        .map(|field| Test {
            negated: (operator == Operator::Unequal) != (matches!(field, Field::Survives { .. }) && value == "false"),
            field,
        })
        .map_err(|rule| invalid(name, value, rule))
}

/// Parses a term's field and value, or returns the broken rule.
fn field(name: &str, operator: Operator, value: &str, servers: Servers<'_>) -> Result<Field, &'static str> {
    let measured = matches!(operator, Operator::More | Operator::Less);
    match name {
        "age" | "idle" | "bytes" if !measured => Err("must be compared with > or <"),
        "age" => Ok(Field::Age(bound(operator, span(value)?))),
        "idle" => Ok(Field::Idle(bound(operator, span(value)?))),
        "bytes" => Ok(Field::Bytes(bound(operator, quantity(value)?))),
        "node" | "listener" | "gateway" | "route" | "namespace" | "endpoint" | "client" | "protocol" | "state"
        | "sni" | "why" | "port" | "source" | "address" | "survives" | "id"
            if measured =>
        {
            Err("must be compared with = or !=")
        }
        "node" => Ok(Field::Node(text(value)?)),
        "listener" => Ok(Field::Listener(text(value)?)),
        "gateway" => Ok(Field::Gateway(named(value)?)),
        "route" => Ok(Field::Route(named(value)?)),
        "namespace" => Ok(Field::Namespace(text(value)?)),
        "endpoint" => (AddressMatch::parse(value).map(Field::Endpoint))
            .or_else(|| servers(value).map(Field::Server))
            .ok_or("must be an address such as 10.0.0.7 or 10.0.0.7:5432, a port such as :5432, a CIDR, or a name that `guideway get servers` lists"),
        "client" => Ok(Field::Client(place(value)?)),
        "source" => Ok(Field::Source(place(value)?)),
        "address" => Ok(Field::Address(place(value)?)),
        "id" => value.parse().map(Field::Id).map_err(|_| "must be 16 hexadecimal digits"),
        "port" => value.parse().map(Field::Port).map_err(|_| "must be a port number"),
        "survives" if matches!(value, "true" | "false") => Ok(Field::Survives { has_peer: true }),
        "survives" => Err("must be true or false"),
        "protocol" => match value.to_ascii_uppercase().as_str() {
            "TCP" => Ok(Field::Protocol(Protocol::Tcp)),
            "UDP" => Ok(Field::Protocol(Protocol::Udp)),
            _ => Err("must be TCP or UDP; sessions of TLS listeners count as TCP"),
        },
        "state" => state(value).map(Field::State),
        "sni" => Ok(Field::Sni(text(value)?.to_ascii_lowercase())),
        "why" => why(value).map(Field::Why),
        _ => Err(FIELDS),
    }
}

fn state(value: &str) -> Result<SessionState, &'static str> {
    let all = [
        ("Greeting", SessionState::Greeting),
        ("Connecting", SessionState::Connecting),
        ("Established", SessionState::Established),
        ("HalfClosed", SessionState::HalfClosed),
    ];
    let found = all.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(value));
    let rule = "must be one of Greeting, Connecting, Established, HalfClosed";
    found.map(|(_, state)| state).ok_or(rule)
}

fn why(value: &str) -> Result<Why, &'static str> {
    let all = [
        ("table", Why::Table),
        ("leaving", Why::Leaving),
        ("pin", Why::Pin),
        ("affinity", Why::Affinity),
        ("grace", Why::Grace),
        ("redispatch", Why::Redispatch),
        ("standby", Why::Standby),
        ("roundrobin", Why::RoundRobin),
        ("leastconnections", Why::LeastConnections),
        ("datagram", Why::Datagram),
        ("replica", Why::Replica),
        ("connectionid", Why::ConnectionId),
    ];
    let found = all.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(value));
    let rule = "must be one of table, leaving, pin, affinity, grace, redispatch, standby, roundrobin, leastconnections, datagram, replica, connectionid";
    found.map(|(_, why)| why).ok_or(rule)
}

fn text(value: &str) -> Result<String, &'static str> {
    if value.is_empty() {
        Err("must not be empty")
    } else {
        Ok(value.to_owned())
    }
}

fn named(value: &str) -> Result<Named, &'static str> {
    let (namespace, name) = match value.split_once('/') {
        Some((namespace, name)) => (Some(namespace.to_owned()), name),
        None => (None, value),
    };
    if name.is_empty() || namespace.as_ref().is_some_and(String::is_empty) {
        return Err("must be a name, or a namespace and a name such as apps/db");
    }
    Ok(Named {
        namespace,
        name: name.to_owned(),
    })
}

fn place(value: &str) -> Result<AddressMatch, &'static str> {
    AddressMatch::parse(value).ok_or(
        "must be an address such as 10.0.0.7, an address and port such as 10.0.0.7:5432 or [2001:db8::7]:5432, a port such as :5432, \
         or a CIDR such as 10.0.0.0/8",
    )
}

fn span(value: &str) -> Result<Duration, &'static str> {
    guideway_resources::duration::parse(value).ok_or(guideway_resources::duration::RULE)
}

fn bound<T>(operator: Operator, value: T) -> Bound<T> {
    match operator {
        Operator::Less => Bound::LessThan(value),
        Operator::More | Operator::Equal | Operator::Unequal => Bound::MoreThan(value),
    }
}

fn invalid(field: &str, value: &str, rule: &'static str) -> SessionQueryError {
    SessionQueryError {
        field: field.to_owned(),
        value: value.to_owned(),
        rule,
    }
}
