//! A provider's signing keys (RFC 7517), and the check of a JWT's signature.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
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
    key: PublicKey,
}

enum PublicKey {
    Common(DecodingKey),
    /// An uncompressed point. jsonwebtoken lacks ES512.
    P521(Vec<u8>),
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
        Keys(set.keys.into_iter().filter_map(Key::of).collect())
    }
}

impl Key {
    fn of(mut json: Value) -> Option<Key> {
        json.as_object_mut()?.retain(|_, value| !value.is_null());
        let number = |json: &Value, field: &str| BASE64_URL_SAFE_NO_PAD.decode(json[field].as_str()?).ok();
        // Libraries that encode a signed integer add a zero, which RFC 7518 forbids.
        if let Some(modulus) = number(&json, "n") {
            let zeros = modulus.iter().take_while(|byte| **byte == 0).count();
            json["n"] = BASE64_URL_SAFE_NO_PAD.encode(&modulus[zeros..]).into();
        }
        let key = if json["kty"] == "EC" && json["crv"] == "P-521" {
            // The first of a coordinate's 66 bytes is often zero, and some providers omit it.
            let padded = |bytes: Vec<u8>| [vec![0; 66_usize.saturating_sub(bytes.len())], bytes].concat();
            PublicKey::P521([vec![4], padded(number(&json, "x")?), padded(number(&json, "y")?)].concat())
        } else {
            PublicKey::Common(DecodingKey::from_jwk(&Jwk::deserialize(&json).ok()?).ok()?)
        };
        json.get("use").is_none_or(|usage| usage == "sig").then(|| Key {
            id: json["kid"].as_str().map(str::to_owned),
            algorithm: json.get("alg").cloned(),
            key,
        })
    }
}

impl Keys {
    /// Checks that one of the keys has signed the token, with a public-key algorithm.
    pub(crate) fn verify(&self, token: &str) -> Result<(), IdTokenError> {
        let (message, signature) = token.rsplit_once('.').unwrap_or_default();
        let header = Header::of(message)?;
        let algorithm = header.alg.parse::<Algorithm>().ok();
        let algorithm = algorithm.filter(|algorithm| algorithm.family() != AlgorithmFamily::Hmac);
        if algorithm.is_none() && header.alg != "ES512" {
            return Err(IdTokenError::Algorithm);
        }
        let mut candidates = self.0.iter().filter(|key| {
            (header.kid.is_none() || header.kid == key.id)
                && key.algorithm.as_ref().is_none_or(|only| *only == header.alg)
        });
        let has_signed = |key: &Key| match (&key.key, algorithm) {
            (PublicKey::Common(key), Some(algorithm)) if key.family() == algorithm.family() => {
                jsonwebtoken::crypto::verify(signature, message.as_bytes(), key, algorithm).unwrap_or(false)
            }
            (PublicKey::P521(point), None) => BASE64_URL_SAFE_NO_PAD.decode(signature).is_ok_and(|signature| {
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point)
                    .verify(message.as_bytes(), &signature)
                    .is_ok()
            }),
            _ => false,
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
    fn keys_are_read_as_providers_write_them() {
        use aws_lc_rs::{rand::SystemRandom, rsa, signature};
        let (random, rsa) = (
            SystemRandom::new(),
            rsa::KeyPair::generate(rsa::KeySize::Rsa2048).expect("a key"),
        );
        let ec = EcdsaKeyPair::generate(&signature::ECDSA_P521_SHA512_FIXED_SIGNING).expect("a key");
        let (x, y) = ec.public_key().as_ref()[1..].split_at(66);
        let modulus = [&[0], rsa.public_key().modulus().big_endian_without_leading_zero()].concat();
        let keys = json!({"keys": [
            {"kty": "EC", "crv": "P-521", "x": encode(x), "y": encode(y)},
            {"kty": "RSA", "n": encode(modulus), "e": "AQAB", "alg": null, "x5c": null, "crv": null, "use": null},
        ]});
        let keys: Keys = serde_json::from_value(keys).expect("a key set");
        let [es, rs] = ["ES512", "RS256"].map(|alg| format!("{}.e30", encode(json!({"alg": alg}).to_string())));
        let mut by_rsa = vec![0; 256];
        rsa.sign(&signature::RSA_PKCS1_SHA256, &random, rs.as_bytes(), &mut by_rsa)
            .expect("a signature");
        let by_ec = encode(ec.sign(&random, es.as_bytes()).expect("a signature"));
        assert_eq!(keys.verify(&format!("{rs}.{}", encode(by_rsa))), Ok(()));
        assert_eq!(keys.verify(&format!("{es}.{by_ec}")), Ok(()));
        assert_eq!(keys.verify(&format!("{es}0.{by_ec}")), Err(IdTokenError::UnknownKey));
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
