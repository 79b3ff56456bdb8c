//! The description and the result of a host check.

use serde::Serialize;

/// The description of a check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Subject {
    /// Identifies the check in JSON output, and must not change.
    pub(super) name: &'static str,
    /// Its name in text output and in the documentation.
    pub(super) title: &'static str,
    /// The recommended value.
    pub(super) wanted: &'static str,
    /// The reason for the recommendation.
    pub(super) why: &'static str,
    /// The command or setting that fixes it.
    pub(super) set: &'static str,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Item {
    name: &'static str,
    title: &'static str,
    pub(super) verdict: Verdict,
    found: String,
    wanted: &'static str,
    why: &'static str,
    set: &'static str,
}

/// Whether a check passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// The check passed.
    Ok,
    /// The setting should be changed.
    Change,
    /// The value could not be read.
    Unknown,
}

impl Subject {
    pub(super) fn found(&'static self, verdict: Verdict, found: impl Into<String>) -> Item {
        Item {
            name: self.name,
            title: self.title,
            verdict,
            found: found.into(),
            wanted: self.wanted,
            why: self.why,
            set: self.set,
        }
    }

    /// Checks a number against a minimum.
    pub(super) fn at_least(&'static self, found: Option<u64>, wanted: u64) -> Item {
        match found {
            None => self.found(Verdict::Unknown, "cannot be determined"),
            Some(u64::MAX) => self.found(Verdict::Ok, "unlimited"),
            Some(found) => self.found(verdict(found >= wanted), found.to_string()),
        }
    }
}

impl Item {
    pub(super) fn text(&self) -> String {
        let mark = match self.verdict {
            Verdict::Ok => "ok",
            Verdict::Change => "CHANGE",
            Verdict::Unknown => "unknown",
        };
        let Item {
            title,
            found,
            wanted,
            why,
            set,
            ..
        } = self;
        format!("{mark:8}{title}: {found}\n        wanted  {wanted}\n        why     {why}\n        set     {set}\n")
    }
}

pub(super) fn verdict(is_as_wanted: bool) -> Verdict {
    if is_as_wanted { Verdict::Ok } else { Verdict::Change }
}

#[cfg(test)]
mod tests {
    use super::*;

    static SUBJECT: Subject = Subject {
        name: "things",
        title: "things",
        wanted: "10 or more",
        why: "because",
        set: "things = 10",
    };

    #[test]
    fn item_shows_finding_and_fix() {
        for (found, expected) in [
            (Some(9), (Verdict::Change, "9")),
            (Some(10), (Verdict::Ok, "10")),
            (Some(u64::MAX), (Verdict::Ok, "unlimited")),
            (None, (Verdict::Unknown, "cannot be determined")),
        ] {
            let item = SUBJECT.at_least(found, 10);
            assert_eq!((item.verdict, item.found.as_str()), expected);
        }
        let text = SUBJECT.at_least(Some(9), 10).text();
        assert_eq!(
            text,
            "CHANGE  things: 9\n        wanted  10 or more\n        why     because\n        set     things = 10\n"
        );
    }
}
