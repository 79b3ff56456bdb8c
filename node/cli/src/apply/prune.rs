//! `--prune`: finds the objects that the files no longer have.

use std::collections::BTreeSet;

use guideway_client::{self as client, Client, RequestError};
use guideway_resources::Kind;
use serde_json::Value;

use crate::configuration::{self, Class, Entry, Scope};

/// The stored manifests to delete, with those that others need last. `objects` without a namespace are in that of the scope.
pub(super) async fn obsolete(
    client: &Client,
    objects: &[&Value],
    scope: Scope<'_>,
) -> Result<Vec<Value>, RequestError> {
    let wanted: BTreeSet<(Kind, [&str; 2])> = objects.iter().filter_map(|object| key(object, scope)).collect();
    let is_obsolete = |entry: &Entry| {
        // A service in the files takes over the plain objects that have its label.
        let is_taken_over = entry
            .service()
            .is_some_and(|service| wanted.contains(&(Kind::ExposedService, service)));
        entry.class == Class::Configuration
            && !is_taken_over
            && !entry.is_permanent()
            && !wanted.contains(&(entry.kind, entry.name()))
    };
    let (mut obsolete, kept): (Vec<Entry>, Vec<Entry>) = configuration::read(client, scope)
        .await?
        .into_iter()
        .partition(is_obsolete);
    // A team's role bindings are the administrator's, unless its files have some.
    let is_of_team = |entry: &&Entry| {
        let is_access = matches!(entry.kind, Kind::Role | Kind::RoleBinding);
        scope.namespace.is_none() || !is_access || wanted.iter().any(|(kind, _)| *kind == entry.kind)
    };
    client::warn(configuration::unreadable_warning(kept.iter().filter(is_of_team)).as_slice());
    // Deleting a Namespace deletes its contents.
    let kept = Vec::from_iter(kept.iter().filter(|entry| entry.class != Class::Derived));
    let is_unreadable = kept.iter().any(|entry| entry.class == Class::Unreadable);
    let in_use =
        BTreeSet::from_iter((kept.iter().map(|entry| entry.name()[0])).chain(wanted.iter().map(|(_, name)| name[0])));
    let stays =
        |entry: &mut Entry| entry.kind == Kind::Namespace && (is_unreadable || in_use.contains(entry.name()[1]));
    let warning = |entry: Entry| {
        format!(
            "Namespace {} is not pruned, because it may hold objects that stay",
            entry.name()[1]
        )
    };
    client::warn(&Vec::from_iter(obsolete.extract_if(.., stays).map(warning)));
    Ok(obsolete.into_iter().rev().map(|entry| entry.manifest).collect())
}

fn key<'a>(object: &'a Value, scope: Scope<'a>) -> Option<(Kind, [&'a str; 2])> {
    let group = object["apiVersion"]
        .as_str()?
        .split_once('/')
        .map_or("", |(group, _)| group);
    let kind = Kind::by_name(group, object["kind"].as_str()?)?;
    let [namespace, name] = names(object, scope)?;
    Some((kind, [if kind.info().namespaced { namespace } else { "" }, name]))
}

/// The namespace and the name of a manifest.
fn names<'a>(object: &'a Value, scope: Scope<'a>) -> Option<[&'a str; 2]> {
    let namespace = object["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
    Some([
        namespace.or(scope.namespace).unwrap_or("default"),
        object["metadata"]["name"].as_str()?,
    ])
}
