//! The options of `bind` and `server` lines.

use crate::haproxy::Context;
use crate::haproxy::config::is_one_of;
use crate::haproxy::units::{self, Time};
use crate::report::Problem;

/// The choices of TLS versions and ciphers, without and with a value.
const TLS_FLAGS: &str =
    "force-tlsv12 force-tlsv13 no-sslv3 no-tlsv10 no-tlsv11 no-tlsv12 no-tlsv13 prefer-client-ciphers";
const TLS_VALUES: &str = "ciphers ciphersuites curves ecdhe ssl-max-ver ssl-min-ver";

/// Option names, separated by spaces. An option in none of the lists leaves its service out.
pub(crate) struct Vocabulary {
    pub(crate) keyword: &'static str,
    /// Translated, without a value.
    pub(crate) flags: &'static str,
    /// Translated, with a value.
    pub(crate) values: &'static str,
    /// Without effect on clients and servers, and without a value.
    pub(crate) dropped_flags: &'static str,
    /// The same, with a value.
    pub(crate) dropped_values: &'static str,
}

#[derive(Clone, Copy)]
pub(crate) struct Setting<'a> {
    pub(crate) line: usize,
    pub(crate) name: &'a str,
    pub(crate) value: &'a str,
}

/// Translated options in order; a later one overrides an earlier one.
#[derive(Clone, Default)]
pub(crate) struct Options<'a>(pub(crate) Vec<Setting<'a>>);

impl<'a> Options<'a> {
    pub(crate) fn extend(
        &mut self,
        context: &Context<'_>,
        vocabulary: &Vocabulary,
        line: usize,
        words: &[&'a str],
    ) -> Result<(), Problem> {
        let mut words = words.iter().copied();
        while let Some(name) = words.next() {
            let what = format!("the {} option `{name}`", vocabulary.keyword);
            let is_dropped = is_one_of(name, vocabulary.dropped_flags) || is_one_of(name, vocabulary.dropped_values);
            let is_tls = is_one_of(name, TLS_FLAGS) || is_one_of(name, TLS_VALUES);
            let value = if [vocabulary.values, vocabulary.dropped_values, TLS_VALUES]
                .iter()
                .any(|list| is_one_of(name, list))
            {
                words
                    .next()
                    .ok_or_else(|| Problem::new(line, format!("{what} needs a value")))?
            } else if is_dropped || is_tls || is_one_of(name, vocabulary.flags) {
                ""
            } else {
                return Err(Problem::unknown(line, &what));
            };
            if is_dropped {
                context.skip(line, name);
            } else {
                self.0.push(Setting { line, name, value });
            }
        }
        Ok(())
    }

    /// The last setting with one of these names.
    pub(crate) fn get(&self, names: &str) -> Option<Setting<'a>> {
        self.0
            .iter()
            .rev()
            .find(|setting| is_one_of(setting.name, names))
            .copied()
    }

    pub(crate) fn value(&self, name: &str) -> Option<&'a str> {
        self.get(name).map(|setting| setting.value)
    }

    /// Whether a flag is set, and no `no-FLAG` follows it.
    pub(crate) fn is_on(&self, flag: &str) -> bool {
        self.get(&format!("{flag} no-{flag}"))
            .is_some_and(|setting| setting.name == flag)
    }

    pub(crate) fn is_disabled(&self) -> bool {
        self.get("disabled enabled")
            .is_some_and(|setting| setting.name == "disabled")
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u32>, Problem> {
        self.get(name)
            .map(|setting| units::number(setting.line, setting.value))
            .transpose()
    }

    pub(crate) fn time(&self, name: &str) -> Result<Option<Time>, Problem> {
        self.get(name)
            .map(|setting| Time::parse(setting.line, setting.value))
            .transpose()
    }
}
