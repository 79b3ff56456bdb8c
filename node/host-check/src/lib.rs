//! The checks of `guideway check-host` and of support bundles. Each finding has the recommended value, the reason and the
//! fix. They change no setting, and write only an unnamed temporary file.
#![forbid(unsafe_code)]

mod clock;
mod disk;
mod floating;
mod forwarding;
mod item;
mod kernel;

use guideway_config::Config;
use serde::Serialize;

pub(crate) use self::item::{Item, Verdict};

/// At least one check failed.
#[derive(Debug, thiserror::Error)]
#[error("{count} of {all} checks failed; the `set` line of each shows the fix")]
pub struct HostError {
    count: usize,
    all: usize,
}

/// The results of all checks.
#[derive(Debug, Serialize)]
pub struct Report {
    items: Vec<Item>,
}

impl Report {
    /// Runs the checks for a node with this configuration.
    pub async fn of(config: &Config) -> Report {
        let mut items = kernel::items();
        items.push(clock::item());
        items.extend(disk::items(&config.data_dir, config.store.free_space_mark));
        items.extend(floating::items(config).await);
        items.extend(forwarding::items());
        Report { items }
    }

    /// Text output, with four lines per check.
    pub fn text(&self) -> String {
        self.items.iter().map(Item::text).collect()
    }

    /// JSON output.
    pub fn json(&self) -> String {
        // Serializing strings cannot fail.
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    /// # Errors
    /// A check asks for a change.
    pub fn result(&self) -> Result<(), HostError> {
        let wrong = self.items.iter().filter(|item| item.verdict == Verdict::Change);
        match wrong.count() {
            0 => Ok(()),
            count => Err(HostError {
                count,
                all: self.items.len(),
            }),
        }
    }
}

/// The checks as a Markdown table.
pub fn explain() -> String {
    let all = kernel::subjects()
        .chain([&clock::CLOCK])
        .chain(disk::subjects())
        .chain(floating::SUBJECTS)
        .chain(forwarding::SUBJECTS);
    let mut text = "| check | recommended | why | fix |\n|---|---|---|---|\n".to_owned();
    for subject in all {
        let set = subject.set.replace('|', "\\|");
        text += &format!(
            "| {} | {} | {} | `{set}` |\n",
            subject.title, subject.wanted, subject.why
        );
    }
    text
}
