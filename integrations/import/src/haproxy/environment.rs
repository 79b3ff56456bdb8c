//! The environment variables, as `setenv`, `presetenv`, `unsetenv` and `resetenv` change them for the following lines.

use std::collections::BTreeMap;

use crate::Host;

#[derive(Default)]
pub(super) struct Environment {
    /// `None` for one that is unset.
    changed: BTreeMap<String, Option<String>>,
    /// Whether the host's other variables are gone.
    is_reset: bool,
}

impl Environment {
    pub(super) fn get(&self, name: &str, host: &dyn Host) -> Option<String> {
        let of_host = || host.variable(name).filter(|_| !self.is_reset);
        self.changed.get(name).cloned().unwrap_or_else(of_host)
    }

    /// Applies a line, if it is one of those directives.
    pub(super) fn apply(&mut self, words: &[String], host: &dyn Host) {
        let Some((keyword, arguments)) = words.split_first() else {
            return;
        };
        match (keyword.as_str(), arguments) {
            ("presetenv", [name, _]) if self.get(name, host).is_some() => {}
            ("setenv" | "presetenv", [name, value]) => _ = self.changed.insert(name.clone(), Some(value.clone())),
            ("unsetenv", names) => self.changed.extend(names.iter().map(|name| (name.clone(), None))),
            ("resetenv", kept) => {
                self.changed = kept.iter().map(|name| (name.clone(), self.get(name, host))).collect();
                self.is_reset = true;
            }
            _ => {}
        }
    }
}
