//! The columns of `Revision`.

use super::Column;
use super::cells::{items, plain, short_list, text};
use super::kinds::{AGE, NAME, column};

/// Columns of `Revision`.
pub(super) static REVISION: &[Column] = &[
    NAME,
    column("Author", "User who made the change.", |object| {
        text(object, "/spec/author")
    }),
    column("Objects", "The changed objects.", |object| {
        let changes = items(object, "/spec/changes");
        short_list(changes.map(|change| format!("{}/{}", plain(&change["kind"]), plain(&change["name"]))))
    }),
    AGE,
];
