//! The `operationId` and the description of an operation, from which generators name and document a client's methods.

use crate::catalog::{Resource, Verb};

/// Such as `replaceNamespacedServerDrain`, as in Kubernetes. A version other than the preferred one is named too.
pub(super) fn id(resource: &Resource, version: &str, verb: Verb, subresource: &str, is_across: bool) -> String {
    let action = match verb {
        Verb::Get => "read",
        Verb::List | Verb::Watch => "list",
        Verb::Create => "create",
        Verb::Update => "replace",
        Verb::Patch => "patch",
        Verb::Delete => "delete",
        Verb::DeleteCollection => "deleteCollection",
    };
    let version = if version == resource.version { "" } else { version };
    let (before, after) = match (resource.namespaced, is_across) {
        (true, true) => ("", "ForAllNamespaces"),
        (true, false) => ("Namespaced", ""),
        (false, _) => ("", ""),
    };
    let [version, subresource] = [version, subresource].map(capitalized);
    format!("{action}{version}{before}{}{subresource}{after}", resource.name)
}

pub(super) fn description(resource: &Resource, verb: Verb, subresource: &str, is_across: bool) -> String {
    let kind = resource.name;
    let text = match (verb, subresource) {
        (Verb::Update, "drain") => {
            "Stops new sessions to a server. Answers 200 once it has none left, and 202 if the wait ends first"
                .to_owned()
        }
        (Verb::Get, "drain") => "Waits for the drain of a server, without changing it".to_owned(),
        (_, "drain") => {
            "Ends the drain of a server. Answers 200 once it takes sessions, and 202 if the wait ends first".to_owned()
        }
        (Verb::Get, "status") => format!("Reads the status of the {kind}"),
        (_, "status") => format!("Writes the status of the {kind}"),
        (Verb::Get, _) => format!("Reads the {kind}"),
        (Verb::List | Verb::Watch, _) if resource.verbs().contains(&Verb::Watch) => {
            format!("Lists or watches the objects of kind {kind}")
        }
        (Verb::List | Verb::Watch, _) => format!("Lists the objects of kind {kind}"),
        (Verb::Create, _) if resource.verbs() == [Verb::Create] => {
            format!("Submits the {kind}, and returns it with its result")
        }
        (Verb::Create, _) => format!("Creates the {kind}"),
        (Verb::Update, _) => format!("Replaces the {kind}"),
        (Verb::Patch, _) => format!("Changes fields of the {kind}"),
        (Verb::Delete, _) => format!("Deletes the {kind}"),
        (Verb::DeleteCollection, _) => format!("Deletes the selected objects of kind {kind}"),
    };
    let scope = if is_across { " It covers all namespaces." } else { "" };
    format!("{text}.{scope}")
}

fn capitalized(word: &str) -> String {
    let (first, rest) = word.split_at(word.len().min(1));
    first.to_uppercase() + rest
}
