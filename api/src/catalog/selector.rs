//! Label and field selectors.

mod fields;
mod labels;

use guideway_resources::meta::ObjectMeta;

use self::fields::FieldSelector;
pub(crate) use self::fields::{FieldSelectorError, FieldTerm, split_unescaped, terms};
use self::labels::LabelSelector;
pub(crate) use self::labels::LabelSelectorError;

/// Both selectors of a request; an object must match both.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Selector {
    labels: LabelSelector,
    fields: FieldSelector,
}

/// An invalid selector.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SelectorError {
    #[error("labelSelector: {0}")]
    Labels(#[from] LabelSelectorError),
    #[error("fieldSelector: {0}")]
    Fields(#[from] FieldSelectorError),
}

impl Selector {
    /// Parses both selectors. An empty one matches everything.
    pub(crate) fn parse(labels: &str, fields: &str) -> Result<Selector, SelectorError> {
        Ok(Selector {
            labels: LabelSelector::parse(labels)?,
            fields: FieldSelector::parse(fields)?,
        })
    }

    /// Narrows the selector to one object.
    pub(crate) fn and_name(mut self, name: &str) -> Selector {
        self.fields.require_name(name);
        self
    }

    /// Whether an object is selected.
    pub(crate) fn matches(&self, meta: &ObjectMeta) -> bool {
        self.fields.matches(meta) && self.labels.matches(&meta.labels)
    }
}
