//! Classifies TLS handshake errors.

use guideway_accounting::Outcome;
use rustls::Error;

/// Classifies a rustls error for the handshake metrics.
pub(crate) fn classify_error(error: &Error) -> Outcome {
    match error {
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented | Error::UnsupportedNameType => {
            Outcome::Certificate
        }
        Error::AlertReceived(_) => Outcome::Alert,
        Error::PeerIncompatible(_) => Outcome::Incompatible,
        // The enum is non-exhaustive, and the remaining errors are protocol violations.
        _ => Outcome::Protocol,
    }
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, CertificateError, PeerIncompatible};

    use super::*;

    #[test]
    fn errors_map_to_outcomes() {
        let cases = [
            (
                Error::InvalidCertificate(CertificateError::UnknownIssuer),
                Outcome::Certificate,
            ),
            (Error::AlertReceived(AlertDescription::UnknownCA), Outcome::Alert),
            (
                Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon),
                Outcome::Incompatible,
            ),
            (Error::DecryptError, Outcome::Protocol),
        ];
        for (error, outcome) in cases {
            assert_eq!(classify_error(&error), outcome, "{error}");
        }
    }
}
