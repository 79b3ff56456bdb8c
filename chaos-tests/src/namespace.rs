//! The namespace in which the calling thread's case works: `default`, unless it shares a cluster.

use std::cell::RefCell;

use crate::manifest::NAMESPACE;

thread_local! {
    static CURRENT: RefCell<String> = RefCell::new(NAMESPACE.to_owned());
}

/// Its name. The functions of [`manifest`](crate::manifest) use it.
pub fn current() -> String {
    CURRENT.with_borrow(String::clone)
}

/// `NAMESPACE/NAME`, as statuses, metrics and logs name an object.
pub fn qualified(name: &str) -> String {
    format!("{}/{name}", current())
}

/// The path of a `guideway.dev` collection or object in it, such as `sessions`.
pub fn path(rest: &str) -> String {
    format!("/apis/guideway.dev/v1alpha1/namespaces/{}/{rest}", current())
}

pub(crate) fn enter(name: &str) {
    CURRENT.set(name.to_owned());
}
