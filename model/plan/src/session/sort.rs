//! Sort orders for sessions.

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{SessionQueryError, SessionRow};

/// A sort order for sessions. The name breaks ties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSort {
    /// The sort key.
    pub key: SortKey,
    /// Whether the order is descending.
    pub descending: bool,
}

/// The field to sort by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortKey {
    /// Only the name.
    #[default]
    Name,
    /// Time since it was accepted.
    Age,
    /// Time since the last activity.
    Idle,
    /// Total bytes in both directions.
    Bytes,
    /// The current bytes per second in both directions.
    Rate,
    /// Address and port of the client.
    Client,
    /// Address and port of the endpoint; those without one come first.
    Endpoint,
}

/// The value of a sort key. All values in one query have the same variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SortValue {
    /// No value; sorts by name only.
    Name,
    /// Age or idle time.
    Time(Duration),
    /// Bytes, or bytes per second.
    Count(u64),
    /// Client or endpoint.
    Address(Option<SocketAddr>),
}

impl SessionSort {
    /// Parses `age`, `idle`, `bytes`, `rate`, `client`, `endpoint` or `name`. A leading `-` means descending.
    ///
    /// # Errors
    /// If the key is unknown.
    pub fn parse(text: &str) -> Result<SessionSort, SessionQueryError> {
        let (name, descending) = match text.strip_prefix('-') {
            Some(name) => (name, true),
            None => (text, false),
        };
        let key = match name {
            "name" => SortKey::Name,
            "age" => SortKey::Age,
            "idle" => SortKey::Idle,
            "bytes" => SortKey::Bytes,
            "rate" => SortKey::Rate,
            "client" => SortKey::Client,
            "endpoint" => SortKey::Endpoint,
            _ => {
                return Err(SessionQueryError {
                    field: "sort".to_owned(),
                    value: text.to_owned(),
                    rule: "must be one of name, age, idle, bytes, rate, client, endpoint, with a leading - for descending order",
                });
            }
        };
        Ok(SessionSort { key, descending })
    }

    /// A session's value for this sort key.
    pub fn value(&self, row: &SessionRow) -> SortValue {
        match self.key {
            SortKey::Name => SortValue::Name,
            SortKey::Age => SortValue::Time(row.age),
            SortKey::Idle => SortValue::Time(row.idle),
            SortKey::Bytes => SortValue::Count(row.total_bytes()),
            SortKey::Rate => SortValue::Count(row.rates[0].saturating_add(row.rates[1])),
            SortKey::Client => SortValue::Address(Some(row.client)),
            SortKey::Endpoint => SortValue::Address(row.endpoint),
        }
    }

    /// Compares two values, without the tie-break by name.
    pub(super) fn order(&self, one: SortValue, other: SortValue) -> Ordering {
        if self.descending {
            other.cmp(&one)
        } else {
            one.cmp(&other)
        }
    }
}

impl SortValue {
    /// The value that an idle session has after the time `by`.
    pub(super) fn later(self, key: SortKey, by: Duration) -> SortValue {
        match (self, key) {
            (SortValue::Time(time), SortKey::Age | SortKey::Idle) => SortValue::Time(time.saturating_add(by)),
            (value, _) => value,
        }
    }
}
