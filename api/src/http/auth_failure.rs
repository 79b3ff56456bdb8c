//! A failed authentication.

use crate::http::metrics::{self, AuthFailureKind};
use crate::http::status::Status;

/// An authentication failure.
#[derive(Debug)]
pub(crate) struct Refused {
    /// The metric label.
    pub(crate) kind: AuthFailureKind,
    /// The cause, for the audit log only. The client is not told what is wrong with its credential.
    pub(crate) cause: String,
    /// The response to the client.
    pub(crate) status: Status,
}

impl Refused {
    /// The credential is missing or invalid.
    pub(crate) fn unauthorized(kind: AuthFailureKind, cause: String) -> Refused {
        Refused {
            kind,
            cause,
            status: Status::unauthorized(),
        }
    }

    /// Impersonation was denied.
    pub(crate) fn forbidden(status: Status) -> Refused {
        Refused {
            kind: AuthFailureKind::Impersonation,
            cause: status.message().to_owned(),
            status,
        }
    }

    /// The request came from a cross-origin page.
    pub(crate) fn foreign() -> Refused {
        Refused::cross_site("cross-origin request rejected; only pages served by this node are allowed".to_owned())
    }

    /// The request failed a CSRF check.
    pub(crate) fn cross_site(cause: String) -> Refused {
        Refused {
            kind: AuthFailureKind::CrossSite,
            status: Status::forbidden(format!("forbidden: {cause}")),
            cause,
        }
    }

    /// Too many failures from this address.
    pub(crate) fn limited(status: Status) -> Refused {
        metrics::refused(metrics::Bound::SignIns);
        Refused {
            kind: AuthFailureKind::Limited,
            cause: "too many failed sign-ins from this address".to_owned(),
            status,
        }
    }
}
