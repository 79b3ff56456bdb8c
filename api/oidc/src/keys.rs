//! A provider's signing keys (RFC 7517), and the check of a JWT's signature.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;

use crate::error::{IdTokenError, describe};

/// The usable keys of a JWK Set. Keys for encryption and of unknown types are skipped.
#[derive(Deserialize)]
#[serde(from = "KeySet")]
pub(crate) struct Keys(Vec<Key>);

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

struct Key {
    id: Option<String>,
    /// The only algorithm that it may be used with.
    algorithm: Option<Value>,
    key: DecodingKey,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    cty: Option<Value>,
    crit: Option<Value>,
}

impl From<KeySet> for Keys {
    fn from(set: KeySet) -> Keys {
        let usable = set.keys.into_iter().filter_map(|json| {
            let algorithm = json.get("alg").cloned();
            let jwk: Jwk = serde_json::from_value(json).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok()?;
            let id = jwk.common.key_id;
            matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature)).then_some(Key {
                id,
                algorithm,
                key,
            })
        });
        Keys(usable.collect())
    }
}

impl Keys {
    /// Checks that one of the keys has signed the token, with a public-key algorithm.
    pub(crate) fn verify(&self, token: &str) -> Result<(), IdTokenError> {
        let (message, signature) = token.rsplit_once('.').unwrap_or_default();
        let header = Header::of(message)?;
        let algorithm = header.alg.parse::<Algorithm>().ok();
        let algorithm = algorithm.filter(|algorithm| algorithm.family() != AlgorithmFamily::Hmac);
        let algorithm = algorithm.ok_or(IdTokenError::Algorithm)?;
        let mut candidates = self.0.iter().filter(|key| {
            key.key.family() == algorithm.family()
                && (header.kid.is_none() || header.kid == key.id)
                && key.algorithm.as_ref().is_none_or(|only| *only == header.alg)
        });
        let has_signed = |key: &Key| {
            jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key.key, algorithm).unwrap_or(false)
        };
        candidates.any(has_signed).then_some(()).ok_or(IdTokenError::UnknownKey)
    }
}

impl Header {
    /// Refuses other kinds of JWT, such as access tokens, and extensions that a verifier must understand (RFC 7515, 4.1.11).
    fn of(message: &str) -> Result<Header, IdTokenError> {
        let malformed = |error: &dyn std::error::Error| IdTokenError::Malformed(describe(error));
        let json = BASE64_URL_SAFE_NO_PAD.decode(message.split('.').next().unwrap_or_default());
        let header: Header =
            serde_json::from_slice(&json.map_err(|error| malformed(&error))?).map_err(|error| malformed(&error))?;
        let kind = header.typ.as_deref().unwrap_or("jwt").to_ascii_lowercase();
        if !matches!(kind.trim_start_matches("application/"), "jwt" | "jose") {
            return Err(IdTokenError::Malformed("its header's typ is not JWT".to_owned()));
        }
        if header.cty.is_some() || header.crit.is_some() {
            return Err(IdTokenError::Malformed("its header has cty or crit".to_owned()));
        }
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    fn encode(bytes: impl AsRef<[u8]>) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    #[test]
    fn only_a_signing_key_of_the_set_is_accepted() {
        let ec = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
        let (ed, point) = (
            Ed25519KeyPair::generate().expect("a key"),
            &ec.public_key().as_ref()[1..],
        );
        let ec_key = |id, usage| json!({"kty": "EC", "crv": "P-256", "x": encode(&point[..32]), "y": encode(&point[32..]), "kid": id, "use": usage});
        let ed_key =
            |id, alg| json!({"kty": "OKP", "crv": "Ed25519", "x": encode(ed.public_key()), "kid": id, "alg": alg});
        let keys = [
            json!({"kty": "new"}),
            ec_key("ec", "sig"),
            ec_key("enc", "enc"),
            ed_key("ed", "EdDSA"),
            ed_key("other", "ES256"),
        ];
        let keys: Keys = serde_json::from_value(json!({ "keys": keys })).expect("a key set");
        let verify = |header: Value| {
            let message = format!("{}.e30", encode(header.to_string()));
            let signature = match header["alg"] == "EdDSA" {
                true => ed.sign(message.as_bytes()),
                false => (ec.sign(&aws_lc_rs::rand::SystemRandom::new(), message.as_bytes())).expect("a signature"),
            };
            keys.verify(&format!("{message}.{}", encode(signature)))
        };
        for header in [
            json!({"alg": "ES256"}),
            json!({"alg": "ES256", "kid": "ec", "typ": "JWT"}),
            json!({"alg": "EdDSA", "kid": "ed"}),
        ] {
            assert_eq!(verify(header), Ok(()));
        }
        for (alg, kid) in [("ES256", "enc"), ("ES256", "ed"), ("ES384", "ec"), ("EdDSA", "other")] {
            assert_eq!(verify(json!({"alg": alg, "kid": kid})), Err(IdTokenError::UnknownKey));
        }
        for alg in ["none", "HS256"] {
            assert_eq!(verify(json!({ "alg": alg })), Err(IdTokenError::Algorithm));
        }
        for header in [
            json!({"alg": "ES256", "typ": "at+jwt"}),
            json!({"alg": "ES256", "crit": ["b64"]}),
        ] {
            assert!(matches!(verify(header), Err(IdTokenError::Malformed(_))));
        }
    }
}
