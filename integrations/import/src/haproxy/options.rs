//! The options of `bind` and `server` lines.

use crate::haproxy::Context;
use crate::haproxy::config::is_one_of;
use crate::haproxy::units::{self, Time};
use crate::report::Problem;

/// Option names, separated by spaces. An option in none of the lists leaves its service out.
pub(crate) struct Vocabulary {
    pub(crate) keyword: &'static str,
    /// Translated, without a value.
    pub(crate) flags: &'static str,
    /// Translated, with a value.
    pub(crate) values: &'static str,
    /// Dropped with a warning, without a value.
    pub(crate) dropped_flags: &'static str,
    /// Dropped with a warning, with a value.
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
            let value = if is_one_of(name, vocabulary.values) || is_one_of(name, vocabulary.dropped_values) {
                words
                    .next()
                    .ok_or_else(|| Problem::new(line, format!("{what} needs a value")))?
            } else if is_dropped || is_one_of(name, vocabulary.flags) {
                ""
            } else {
                return Err(Problem::new(
                    line,
                    format!("{what} cannot be translated, and may affect routing or access control"),
                ));
            };
            if is_dropped {
                context.warn(line, format!("{what} is not translated"));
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
