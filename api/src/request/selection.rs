//! List options for computed resources. These have no labels, define their own selectable fields, and are always
//! paginated because there can be a million objects.

use crate::catalog::selector::{self, FieldTerm};
use crate::http::query::{Freshness, Parameters};
use crate::http::status::Status;

/// Maximum terms in a field selector. Longer ones get 400.
const MAX_TERMS: usize = 64;

/// The filters and pagination of a request.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// Read consistency, for data that comes from the replicated state.
    pub(crate) freshness: Freshness,
    /// Terms of the field selector; all must hold.
    pub(crate) terms: Vec<FieldTerm>,
    /// Whether the label selector excludes everything.
    pub(crate) matches_nothing: bool,
    /// Page size.
    pub(crate) limit: usize,
    /// The token from the previous page.
    pub(crate) continue_token: Option<String>,
}

impl Selection {
    /// Parses the parameters for a resource with the selectable `fields` and a page size of at most `max`.
    pub(crate) fn read(parameters: &Parameters, fields: &[&str], max: usize) -> Result<Selection, Status> {
        let bad = |error: String| Status::bad_request(error);
        let text = parameters.get("fieldSelector").unwrap_or_default();
        let terms = selector::terms(text, fields).map_err(|error| bad(format!("fieldSelector: {error}")))?;
        if terms.len() > MAX_TERMS {
            return Err(bad(format!(
                "fieldSelector: {} terms; the limit is {MAX_TERMS}",
                terms.len()
            )));
        }
        Ok(Selection {
            freshness: parameters.freshness()?,
            terms,
            matches_nothing: !parameters.selects_unlabelled()?,
            limit: parameters.limit()?.unwrap_or(max).min(max),
            continue_token: parameters.get("continue").map(str::to_owned),
        })
    }

    /// Whether an object matches. `values` returns a field's values, any of which may equal the term's.
    pub(crate) fn matches(&self, values: impl Fn(&str) -> Vec<String>) -> bool {
        let holds = |term: &FieldTerm| values(&term.field).contains(&term.value) == term.equal;
        !self.matches_nothing && self.terms.iter().all(holds)
    }
}
