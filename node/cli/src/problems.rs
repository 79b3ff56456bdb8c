//! Reads the API's problems, and prints them so that one cause takes one entry, however many objects have it.

use std::collections::{BTreeMap, BTreeSet};

use guideway_client::addresses::GROUP;
use guideway_client::list::read_all;
use guideway_client::{Client, RequestError};
use guideway_system::text::percent::encoded;
use guideway_wire::problem::{ProblemBody, ProblemObject};

use crate::output::first_names;

/// A problem as it is printed.
pub(super) struct Line {
    pub(super) object: String,
    pub(super) reason: String,
    /// The cause and the remedy.
    pub(super) text: String,
    pub(super) since: Option<String>,
}

impl From<&ProblemBody> for Line {
    fn from(problem: &ProblemBody) -> Line {
        let ProblemObject { kind, namespace, name } = &problem.object;
        let object = match (&**kind, namespace.as_str()) {
            _ if let Some(service) = &problem.service => format!("ExposedService {namespace}/{service}"),
            ("Node" | "Cluster" | "Namespace", _) => format!("{} {name}", kind.to_lowercase()),
            (_, "") => format!("{kind} {name}"),
            _ => format!("{kind} {namespace}/{name}"),
        };
        Line {
            object: object.trim().to_owned(),
            reason: problem.reason.clone(),
            text: format!("{}; {}", problem.cause, problem.remedy),
            since: problem.since.map(|since| since.to_string()),
        }
    }
}

/// The problems of one namespace, or of the whole cluster, the worst first.
pub(super) async fn fetch(client: &Client, namespace: Option<&str>) -> Result<Vec<ProblemBody>, RequestError> {
    let place = namespace.map(|name| format!("/namespaces/{}", encoded(name)));
    read_all(client, &format!("{GROUP}{}/problems", place.unwrap_or_default()), None).await
}

/// One indented line for each cause. Further objects with that cause are only named.
pub(super) fn grouped(lines: impl IntoIterator<Item = Line>) -> String {
    let mut groups: Vec<(Line, BTreeSet<String>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for line in lines {
        let position = *positions.entry(line.text.clone()).or_insert(groups.len());
        match groups.get_mut(position) {
            Some((first, _)) if first.object == line.object => {}
            Some((_, others)) => drop(others.insert(line.object)),
            None => groups.push((line, BTreeSet::new())),
        }
    }
    let mut printed = Vec::new();
    for (
        Line {
            object,
            reason,
            text,
            since,
        },
        others,
    ) in groups
    {
        let since = since.map(|since| format!(" (since {since})")).unwrap_or_default();
        printed.push(format!("  {object}: {reason}: {text}{since}"));
        if !others.is_empty() {
            printed.push(format!("    also: {}", first_names(&Vec::from_iter(others))));
        }
    }
    printed
        .iter()
        .map(|line| line.replace(char::is_control, " ") + "\n")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_is_printed_once() {
        let lines = [
            ("db", "in use"),
            ("db", "in use"),
            ("mail", "no\ncertificate"),
            ("web", "in use"),
        ];
        let lines = lines.map(|(object, text)| Line {
            object: object.to_owned(),
            reason: "Reason".to_owned(),
            text: text.to_owned(),
            since: None,
        });
        assert_eq!(
            grouped(lines),
            "  db: Reason: in use\n    also: web\n  mail: Reason: no certificate\n"
        );
    }
}
