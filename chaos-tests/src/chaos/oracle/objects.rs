//! The API is linearizable for each object: every answer is one that a single machine could have given, which does one thing at a
//! time, each at some moment between its request and its answer.
//!
//! Source: docs/correctness.md, reads are linearizable and writes are agreed. Objects are made, replaced and removed, each time on
//! condition that they are as they were read, and no value comes twice. The search for an order is that of Wing and Gong with Lowe's
//! memory of what was tried, by the crate `todc-utils`. It is made for each span between two rests: nobody asks for anything then, so
//! that what was read at a rest ends one history and begins the next.

use std::sync::{Mutex, PoisonError};

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

use super::writes::Written;

/// The value of an object; `None` while there is no such object.
pub type Content = Option<u64>;

/// Something that was asked for, with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deed {
    Read(Content),
    /// If it is `from`, let it be `to`.
    Change {
        from: Content,
        to: Content,
        written: Written,
    },
}

/// What is asked of one object between two rests.
#[derive(Debug, Default)]
struct Span {
    /// In the order of requests and answers, each with the number of its request.
    actions: Vec<(usize, Action<Deed>)>,
    requests: usize,
    /// Requests without an answer: what they ask for may happen later, or never.
    open: Vec<(usize, Deed)>,
    /// Requests below this number are of the span before.
    carried: usize,
}

/// Everything that was asked of some objects.
#[derive(Debug)]
pub struct Objects {
    spans: Mutex<Vec<Span>>,
}

/// A request that is under way.
#[derive(Debug)]
#[must_use = "a request is answered, or nobody knows"]
pub struct Request {
    object: usize,
    number: usize,
}

impl Objects {
    /// Of so many objects, none of which is there.
    pub fn new(count: usize) -> Objects {
        Objects {
            spans: Mutex::new((0..count).map(|_| Span::default().next(None)).collect()),
        }
    }

    /// Somebody begins to ask for something.
    pub fn begin(&self, object: usize) -> Request {
        self.with(object, |span| Request {
            object,
            number: span.call(),
        })
    }

    /// A read was answered.
    pub fn read(&self, request: &Request, content: Content) {
        self.with(request.object, |span| span.answer(request.number, Deed::Read(content)));
    }

    /// A change had this outcome.
    pub fn changed(&self, request: &Request, (from, to): (Content, Content), written: Written) {
        let deed = Deed::Change { from, to, written };
        self.with(request.object, |span| match written {
            Written::Acknowledged | Written::Refused => span.answer(request.number, deed),
            Written::Unknown => span.open.push((request.number, deed)),
        });
    }

    /// Nothing came of a read, or a change was not even tried.
    pub fn gave_up(&self, request: &Request) {
        self.with(request.object, |span| {
            span.actions.retain(|(number, _)| *number != request.number);
        });
    }

    /// Ends a span, at a rest at which the objects have these contents, and begins the next.
    ///
    /// # Errors
    /// The answers about an object fit no order; the first such object is named.
    pub fn rest(&self, contents: &[Content]) -> Result<(), String> {
        let mut spans = self.spans.lock().unwrap_or_else(PoisonError::into_inner);
        let mut broken = Ok(());
        for (object, (span, content)) in spans.iter_mut().zip(contents).enumerate() {
            let number = span.call();
            span.answer(number, Deed::Read(*content));
            let next = span.next(*content);
            let actions = span.actions.clone();
            if !std::mem::replace(span, next).fits_an_order() && broken.is_ok() {
                broken = Err(format!("object {object}: no order fits these answers: {actions:?}"));
            }
        }
        broken
    }

    fn with<T>(&self, object: usize, work: impl FnOnce(&mut Span) -> T) -> T {
        let mut spans = self.spans.lock().unwrap_or_else(PoisonError::into_inner);
        work(&mut spans[object])
    }
}

impl Span {
    fn call(&mut self) -> usize {
        let number = self.requests;
        self.requests += 1;
        // What is asked for is looked up in the answer.
        self.actions.push((number, Action::Call(Deed::Read(None))));
        number
    }

    fn answer(&mut self, number: usize, deed: Deed) {
        self.actions.push((number, Action::Response(deed)));
    }

    /// The span after a rest. What had no answer may still happen in it, but in none after that: its node has long been healed.
    fn next(&self, content: Content) -> Span {
        let mut next = Span::default();
        let number = next.call();
        next.answer(number, Deed::Read(content));
        for (_, deed) in self.open.iter().filter(|(number, _)| *number >= self.carried) {
            let number = next.call();
            next.open.push((number, *deed));
        }
        next.carried = next.requests;
        next
    }

    fn fits_an_order(mut self) -> bool {
        for (number, deed) in std::mem::take(&mut self.open) {
            self.answer(number, deed);
        }
        WGLChecker::<Object>::is_linearizable(History::from_actions(self.actions))
    }
}

/// One object as a single machine would keep it; `None` until the first read.
struct Object;

impl Specification for Object {
    type State = Option<Content>;
    type Operation = Deed;

    fn init() -> Self::State {
        None
    }

    fn apply(deed: &Deed, state: &Self::State) -> (bool, Self::State) {
        match *deed {
            Deed::Read(content) => (state.is_none_or(|is| is == content), Some(content)),
            Deed::Change { from, to, written } => {
                let fits = *state == Some(from);
                let after = if fits { Some(to) } else { *state };
                match written {
                    Written::Acknowledged => (fits, after),
                    Written::Refused => (!fits, *state),
                    Written::Unknown => (true, after),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAKE: (Content, Content) = (None, Some(1));
    const REPLACE: (Content, Content) = (Some(1), Some(2));

    /// An object that was made, and is replaced while somebody else reads it twice, one after the other.
    fn replaced_while_read(reads: [u64; 2], written: Written) -> Objects {
        let objects = Objects::new(1);
        objects.changed(&objects.begin(0), MAKE, Written::Acknowledged);
        let replace = objects.begin(0);
        for content in reads {
            objects.read(&objects.begin(0), Some(content));
        }
        objects.changed(&replace, REPLACE, written);
        objects
    }

    #[test]
    fn what_happens_at_once_has_any_order_that_fits() {
        for reads in [[1, 1], [1, 2], [2, 2]] {
            let objects = replaced_while_read(reads, Written::Acknowledged);
            assert_eq!(objects.rest(&[Some(2)]), Ok(()), "{reads:?}");
        }
    }

    #[test]
    fn a_stale_read_is_found() {
        let objects = replaced_while_read([2, 1], Written::Acknowledged);
        objects.rest(&[Some(2)]).expect_err("what was seen is not unseen");
        let objects = replaced_while_read([1, 1], Written::Acknowledged);
        objects.read(&objects.begin(0), Some(1));
        objects.rest(&[Some(2)]).expect_err("an acknowledged write is missed");
    }

    #[test]
    fn a_lost_write_and_a_refusal_without_a_reason_are_found() {
        let objects = replaced_while_read([1, 1], Written::Acknowledged);
        objects.rest(&[Some(1)]).expect_err("it is lost");
        let objects = replaced_while_read([1, 1], Written::Refused);
        objects.rest(&[Some(1)]).expect_err("nobody else had changed it");
    }

    #[test]
    fn what_had_no_answer_happens_once_or_never() {
        for end in [1, 2] {
            let objects = replaced_while_read([1, 1], Written::Unknown);
            assert_eq!(objects.rest(&[Some(end)]), Ok(()), "{end}");
        }
        let late = |rests: usize| {
            let objects = replaced_while_read([1, 1], Written::Unknown);
            (0..rests).for_each(|_| assert_eq!(objects.rest(&[Some(1)]), Ok(())));
            objects.rest(&[Some(2)])
        };
        assert_eq!(late(1), Ok(()));
        late(2).expect_err("nobody has asked for it for long");
    }
}
