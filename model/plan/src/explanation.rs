//! The two parts of every problem's text.

use std::fmt;

/// The cause of a problem and its remedy. They stay apart from where a problem is found to where it is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The cause.
    pub cause: String,
    /// The remedy; empty if none is known.
    pub remedy: String,
}

impl Explanation {
    /// From its two parts.
    pub fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Explanation {
        Explanation {
            cause: cause.into(),
            remedy: remedy.into(),
        }
    }

    /// The same, with a subject before the cause.
    pub fn about(self, subject: impl fmt::Display) -> Explanation {
        Explanation::new(format!("{subject}: {}", self.cause), self.remedy)
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.remedy.as_str() {
            "" => f.write_str(&self.cause),
            remedy => write!(f, "{}; {remedy}", self.cause),
        }
    }
}
