//! The authorizations of an order: their challenges, and why one has failed.

use guideway_resources::resource::{AcmeChallenge, AcmeChallengeType, AcmeSolver};
use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Order};

use crate::error::{AttemptError, detail};

/// The challenges of the pending authorizations, for an order of `names`.
pub(super) async fn challenges(
    order: &mut Order,
    names: &[String],
    solver: &AcmeSolver,
) -> Result<Vec<AcmeChallenge>, AttemptError> {
    let (mut challenges, challenge_type) = (Vec::new(), solver.challenge_type);
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        // The name and the token reach DNS updates, hooks and HTTP responses, so neither is taken on trust.
        let asked = authorization.identifier().to_string();
        let name = asked.trim_start_matches("*.");
        if !names.iter().any(|own| own.trim_start_matches("*.") == name) || challenges.len() == names.len() {
            return Err(AttemptError::Protocol(format!(
                "asks to validate {asked:?}, which was not ordered"
            )));
        }
        let Some(challenge) = authorization.challenge(wire_type(challenge_type)) else {
            return Err(AttemptError::Protocol(format!(
                "does not offer {challenge_type} for {asked}; change spec.solver.type of the ACMEIssuer"
            )));
        };
        let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=256).contains(&challenge.token.len()) || !challenge.token.bytes().all(is_base64url) {
            return Err(AttemptError::Protocol(format!("sent an invalid token for {asked}")));
        }
        challenges.push(AcmeChallenge {
            challenge_type,
            dns_name: name.to_owned(),
            port: solver.port(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        });
    }
    Ok(challenges)
}

/// Tells the server to validate the challenges that no earlier leader has told it about.
pub(super) async fn request_validation(
    order: &mut Order,
    challenge_type: AcmeChallengeType,
) -> Result<(), AttemptError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(wire_type(challenge_type))
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// Why a freshly fetched order is invalid.
pub(super) async fn failure(order: &mut Order, caveat: Option<String>) -> AttemptError {
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization.challenges.iter().find_map(|one| one.error.as_ref()) {
            let caveat = caveat.map(|caveat| format!("; {caveat}")).unwrap_or_default();
            return AttemptError::Validation {
                name: authorization.identifier().to_string(),
                detail: format!("{}{caveat}", detail(problem)),
            };
        }
    }
    let reason = order
        .state()
        .error
        .as_ref()
        .map_or("no reason is given".to_owned(), detail);
    AttemptError::Protocol(format!("has invalidated the order: {reason}"))
}

fn wire_type(challenge_type: AcmeChallengeType) -> ChallengeType {
    match challenge_type {
        AcmeChallengeType::TlsAlpn01 => ChallengeType::TlsAlpn01,
        AcmeChallengeType::Http01 => ChallengeType::Http01,
        AcmeChallengeType::Dns01 => ChallengeType::Dns01,
    }
}
