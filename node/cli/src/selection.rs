//! The arguments with which `get` and `delete` select objects, in kubectl's forms.

use clap::Args;
use guideway_client::discovery::Resource;
use guideway_client::list::{Listing, Selectors, list};
use guideway_client::{Client, RequestError};
use hyper::StatusCode;

#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// Types separated by commas, optionally followed by names; or pairs of TYPE/NAME. The type `all` stands for every
    /// stored type that has a namespace
    #[arg(value_name = "TYPE_OR_NAME", value_parser = not_blank)]
    pub(super) words: Vec<String>,
    /// Namespace of the objects
    #[arg(short, long, default_value = "default", value_parser = not_blank)]
    pub(super) namespace: String,
    /// Select objects in every namespace
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub(super) all_namespaces: bool,
    /// Label selector, such as app=db
    #[arg(short = 'l', long, value_parser = not_blank)]
    selector: Option<String>,
    /// Field selector, such as spec.endpoint=10.0.0.1:5432
    #[arg(long, value_name = "SELECTOR", value_parser = not_blank)]
    field_selector: Option<String>,
}

/// One object, or a collection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selected<'a> {
    pub(super) resource: &'a Resource,
    /// Never empty; `None` selects the collection.
    pub(super) name: Option<&'a str>,
    /// Whether a category such as `all` selected it.
    by_category: bool,
    /// Further parameters of a list, with the question mark.
    pub(super) query: String,
}

/// Why the arguments select nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SelectionError {
    #[error("the server has no resource type {0:?}; `guideway get` lists the types")]
    UnknownType(String),
    #[error("{0:?} is not TYPE/NAME; give either TYPE NAME... or TYPE/NAME...")]
    NotAPair(String),
    #[error("{0:?} stands for several types and takes no name; use a label selector, or name the type")]
    NamedCategory(String),
    #[error("names cannot be combined with a selector, --all or --all-namespaces")]
    NamesAndSelector,
    #[error("{plural} do not support {verb}, only {}", verbs.join(", "))]
    Verb {
        plural: String,
        verb: &'static str,
        verbs: Vec<String>,
    },
}

impl SelectionArgs {
    pub(super) fn has_selector(&self) -> bool {
        self.selector.is_some() || self.field_selector.is_some()
    }

    /// Resolves the arguments against the served resources.
    pub(super) fn select<'a>(&'a self, resources: &'a [Resource]) -> Result<Vec<Selected<'a>>, SelectionError> {
        let mut selected = Vec::new();
        for (kind, name) in self.pairs()? {
            if name.is_some() && (self.has_selector() || self.all_namespaces) {
                return Err(SelectionError::NamesAndSelector);
            }
            if let Some(resource) = resources.iter().find(|resource| resource.is_named(kind)) {
                selected.push(Selected {
                    query: String::new(),
                    resource,
                    name,
                    by_category: false,
                });
                continue;
            }
            let is_member = |resource: &&Resource| resource.categories.iter().any(|category| category == kind);
            let members: Vec<&Resource> = resources.iter().filter(is_member).collect();
            if members.is_empty() {
                return Err(SelectionError::UnknownType(kind.to_owned()));
            }
            if name.is_some() {
                return Err(SelectionError::NamedCategory(kind.to_owned()));
            }
            selected.extend(members.into_iter().map(|resource| Selected {
                query: String::new(),
                resource,
                name,
                by_category: true,
            }));
        }
        Ok(selected)
    }

    /// Lists a collection. A category leaves out, with a warning, the types that the user may not list.
    pub(super) async fn list(
        &self,
        client: &Client,
        selected: &Selected<'_>,
        limit: usize,
    ) -> Result<Listing, RequestError> {
        let namespace = (!self.all_namespaces).then_some(self.namespace.as_str());
        let selectors = Selectors {
            labels: self.selector.as_deref(),
            fields: self.field_selector.as_deref(),
        };
        let path = selected.resource.collection(namespace) + &selected.query;
        match list(client, &path, selectors, limit).await {
            Err(error) if selected.by_category && error.has_status(StatusCode::FORBIDDEN) => Ok(Listing {
                warnings: vec![format!("skipped {}: you may not list them", selected.resource.plural)],
                ..Listing::default()
            }),
            listed => listed,
        }
    }

    /// Each type, with a name if one is given.
    fn pairs(&self) -> Result<Vec<(&str, Option<&str>)>, SelectionError> {
        let Some((first, names)) = self.words.split_first() else {
            return Ok(Vec::new());
        };
        let mut pairs = Vec::new();
        if first.contains('/') {
            for word in &self.words {
                let pair = word.split_once('/').filter(|(_, name)| !name.is_empty());
                let (kind, name) = pair.ok_or_else(|| SelectionError::NotAPair(word.clone()))?;
                pairs.push((kind, Some(name)));
            }
            return Ok(pairs);
        }
        for kind in first.split(',') {
            pairs.extend(names.iter().map(|name| (kind, Some(name.as_str()))));
            pairs.extend(names.is_empty().then_some((kind, None)));
        }
        Ok(pairs)
    }
}

/// Fails unless the resource supports the verb.
pub(super) fn require(resource: &Resource, verb: &'static str) -> Result<(), SelectionError> {
    if resource.supports(verb) {
        return Ok(());
    }
    Err(SelectionError::Verb {
        plural: resource.plural.clone(),
        verb,
        verbs: resource.verbs.clone(),
    })
}

/// An unset shell variable must not select everything: the API reads an empty name or selector as the whole collection.
fn not_blank(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("must not be empty".to_owned());
    }
    Ok(text.to_owned())
}
