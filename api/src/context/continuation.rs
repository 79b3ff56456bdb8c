//! Keeps the rest of the last paginated list of a computed kind, so that its next page need not compute all rows again.

use std::any::Any;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::catalog::selector::FieldTerm;

/// The rows are not used once they are older.
const LIFETIME: Duration = Duration::from_secs(5);

/// The rows that follow a page.
#[derive(Debug)]
pub(crate) struct Rest<T> {
    pub(crate) rows: Vec<T>,
    pub(crate) computed: Instant,
}

/// All that decides the rows of a page.
#[derive(Debug, PartialEq)]
pub(crate) struct PageRequest {
    pub(crate) namespace: Option<String>,
    pub(crate) terms: Vec<FieldTerm>,
    pub(crate) token: Option<String>,
}

type Kept = (PageRequest, Instant, Box<dyn Any + Send>);

/// It has one list at a time. The pages of another are computed anew.
#[derive(Debug, Default)]
pub(crate) struct Continuation(Mutex<Option<Kept>>);

impl Continuation {
    pub(crate) fn keep<T: Send + 'static>(&self, next: PageRequest, rest: Rest<T>) {
        *self.lock() = Some((next, rest.computed, Box::new(rest.rows)));
    }

    pub(crate) fn take<T: 'static>(&self, request: &PageRequest, now: Instant) -> Option<Rest<T>> {
        let mut kept = self.lock();
        kept.take_if(|(_, computed, _)| now > *computed + LIFETIME);
        let (_, computed, rows) = kept.take_if(|(next, ..)| next == request)?;
        let rows = *rows.downcast().ok()?;
        Some(Rest { rows, computed })
    }

    fn lock(&self) -> MutexGuard<'_, Option<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_go_once_to_the_same_request_while_they_are_young() {
        let (continuation, computed) = (Continuation::default(), Instant::now());
        let request = |token: &str| PageRequest {
            namespace: None,
            terms: Vec::new(),
            token: Some(token.to_owned()),
        };
        let keep = || {
            continuation.keep(
                request("a"),
                Rest {
                    rows: vec![1],
                    computed,
                },
            )
        };
        let take = |token, age| Some(continuation.take::<i32>(&request(token), computed + age)?.rows);
        keep();
        let taken = ["b", "a", "a"].map(|token| take(token, LIFETIME));
        assert_eq!(taken, [None, Some(vec![1]), None]);
        keep();
        assert_eq!(take("a", 2 * LIFETIME), None);
    }
}
