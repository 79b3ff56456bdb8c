//! The fields that hold the settings of a part, such as `backendPolicy`, and how they add to the other fields of a service.

use serde_json::{Map, Value};

use crate::{Error, Naming, invalid};

/// `clientPolicy` or `backendPolicy`.
pub(crate) struct Field {
    pub(crate) name: &'static str,
    /// The settings that other fields of the service write, as a path in the policy's `spec` and that field.
    pub(crate) taken: &'static [(&'static str, &'static str)],
}

pub(crate) const CLIENT: Field = Field {
    name: "clientPolicy",
    taken: &[("redirectToHTTPS", "redirectToHTTPS")],
};

pub(crate) const BACKEND: Field = Field {
    name: "backendPolicy",
    taken: &[
        ("proxyProtocol.version", "proxyProtocol"),
        ("forwarding.mode", "forwarding"),
        ("forwarding.preserveClientAddress", "preserveClientAddress"),
        ("affinity.clientIP.group", "affinityGroup"),
        ("timeout.tcp.idleTimeout", "idleTimeout"),
        ("udp.idleTimeout", "idleTimeout"),
    ],
};

impl Field {
    /// Refuses a setting that has a field of its own. The policy's validation judges the others.
    pub(crate) fn check(&self, settings: &Map<String, Value>, naming: Naming) -> Result<(), Error> {
        match self.taken.iter().find(|(path, _)| get(settings, path).is_some()) {
            Some((path, field)) => Err(invalid(
                self.name,
                format!("must not have {path}; use {}", naming.of(field)),
            )),
            None => Ok(()),
        }
    }
}

/// Adds the settings of the field at `path` to those that other fields have written.
///
/// # Errors
/// They give one setting two values.
pub(crate) fn add(target: &mut Value, settings: &Value, path: &str) -> Result<(), Error> {
    match (target, settings) {
        (_, Value::Null) => Ok(()),
        (target @ Value::Null, _) => {
            target.clone_from(settings);
            Ok(())
        }
        (Value::Object(fields), Value::Object(added)) => added.iter().try_for_each(|(name, value)| {
            let field = fields.entry(name).or_insert(Value::Null);
            add(field, value, &format!("{path}.{name}"))
        }),
        (target, _) if is_same_value(target, settings) => Ok(()),
        (target, _) => Err(invalid(
            path,
            format!("is {settings}, but another field of the service makes it {target}; change or remove one of them"),
        )),
    }
}

/// `60s` and `1m` do not contradict each other.
fn is_same_value(one: &Value, other: &Value) -> bool {
    let length = |value: &Value| guideway_resources::duration::parse(value.as_str()?);
    one == other || (length(one).is_some() && length(one) == length(other))
}

/// The setting at a path with dots.
pub(crate) fn get<'a>(settings: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let mut steps = path.split('.');
    let first = settings.get(steps.next()?)?;
    steps.try_fold(first, |parent, name| parent.get(name))
}

/// Removes the setting at a path with dots, and the objects that this leaves empty.
pub(crate) fn remove(settings: &mut Map<String, Value>, path: &str) {
    let Some((first, rest)) = path.split_once('.') else {
        settings.shift_remove(path);
        return;
    };
    let Some(Value::Object(inner)) = settings.get_mut(first) else {
        return;
    };
    if get(inner, rest).is_some() {
        remove(inner, rest);
        if inner.is_empty() {
            settings.shift_remove(first);
        }
    }
}
