//! A failed authentication.

use crate::http::metrics::{self, AuthFailureKind};
use crate::http::status::Status;

/// Why nobody was signed in.
#[derive(Debug)]
pub(crate) struct Refused {
    /// Class, for the metric.
    pub(crate) fault: AuthFailureKind,
    /// For the audit log; the client is not told which of its parts is wrong.
    pub(crate) why: String,
    /// For the client.
    pub(crate) status: Status,
}

impl Refused {
    /// Nobody is known.
    pub(crate) fn unauthorized(fault: AuthFailureKind, why: String) -> Refused {
        Refused {
            fault,
            why,
            status: Status::unauthorized(),
        }
    }

    /// Someone may not act as someone else.
    pub(crate) fn forbidden(status: Status) -> Refused {
        Refused {
            fault: AuthFailureKind::Impersonation,
            why: status.message().to_owned(),
            status,
        }
    }

    /// A page of someone else's has a browser ask.
    pub(crate) fn foreign() -> Refused {
        Refused::cross_site("cross-origin request rejected; only pages served by this node are allowed".to_owned())
    }

    /// A browser's own credentials do not open this.
    pub(crate) fn cross_site(why: String) -> Refused {
        Refused {
            fault: AuthFailureKind::CrossSite,
            status: Status::forbidden(format!("forbidden: {why}")),
            why,
        }
    }

    /// Too many failures from this address.
    pub(crate) fn limited(status: Status) -> Refused {
        metrics::refused(metrics::Bound::SignIns);
        Refused {
            fault: AuthFailureKind::Limited,
            why: "too many failed sign-ins from this address".to_owned(),
            status,
        }
    }
}
