//! Decodes the Kubernetes protobuf that client-go and kubectl 1.32 or newer (`create service`, `create secret`) send
//! for built-in kinds. Only the messages in [`tables`] are supported. Responses are always JSON, which these clients
//! also accept.

mod access;
mod tables;
mod wire;

use guideway_resources::meta::Timestamp;
use guideway_resources::resource::Blob;
use serde_json::{Map, Value, json};

use self::tables::{Field, Kind, Message};
use self::wire::{Reader, Scalar, WireError};

/// Content type of protobuf bodies.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// First bytes of every body.
const MAGIC: &[u8] = b"k8s\0";

/// An invalid protobuf body.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtobufError {
    /// The magic prefix is missing.
    #[error("the protobuf body does not begin with the bytes \"k8s\" and 0")]
    NoMagic,
    /// The bytes are not protobuf.
    #[error("the protobuf body is malformed: {0}")]
    Malformed(#[from] WireError),
    /// A field has the wrong wire type.
    #[error("the protobuf body is malformed: field {field} is not {expected}")]
    Type {
        /// Name of the field in JSON.
        field: &'static str,
        expected: &'static str,
    },
    /// There is no table for this kind.
    #[error(
        "protobuf is read only for core, discovery and rbac kinds, reviews of access and DeleteOptions, not for {kind:?}; send application/json"
    )]
    UnknownKind {
        /// The kind in the envelope.
        kind: String,
    },
}

/// Decodes an object into its JSON equivalent.
pub(crate) fn decode(body: &[u8]) -> Result<Value, ProtobufError> {
    let body = body.strip_prefix(MAGIC).ok_or(ProtobufError::NoMagic)?;
    let envelope = message(body, &tables::ENVELOPE)?;
    let type_meta = &envelope["typeMeta"];
    let kind = type_meta["kind"].as_str().unwrap_or_default();
    let table = match kind {
        "Namespace" => &tables::NAMESPACE,
        "Service" => &tables::SERVICE,
        "Secret" => &tables::SECRET,
        "ConfigMap" => &tables::CONFIG_MAP,
        "EndpointSlice" => &tables::ENDPOINT_SLICE,
        "Endpoints" => &tables::ENDPOINTS,
        "ResourceQuota" => &tables::RESOURCE_QUOTA,
        "DeleteOptions" => &tables::DELETE_OPTIONS,
        "Role" | "ClusterRole" => &access::ROLE,
        "RoleBinding" | "ClusterRoleBinding" => &access::BINDING,
        "SelfSubjectAccessReview" => &access::SELF_SUBJECT_ACCESS_REVIEW,
        "SubjectAccessReview" | "LocalSubjectAccessReview" => &access::SUBJECT_ACCESS_REVIEW,
        "SelfSubjectRulesReview" => &access::SELF_SUBJECT_RULES_REVIEW,
        "SelfSubjectReview" => &access::SELF_SUBJECT_REVIEW,
        _ => return Err(ProtobufError::UnknownKind { kind: kind.to_owned() }),
    };
    let mut object = message(bytes_of(body, tables::ENVELOPE_RAW)?, table)?;
    object["apiVersion"] = type_meta["apiVersion"].clone();
    object["kind"] = type_meta["kind"].clone();
    Ok(object)
}

/// The bytes in a field of a message; none if it is absent.
fn bytes_of(message: &[u8], wanted: u64) -> Result<&[u8], ProtobufError> {
    let mut reader = Reader::new(message);
    while let Some((number, scalar)) = reader.next()? {
        if let Scalar::Bytes(bytes) = scalar
            && number == wanted
        {
            return Ok(bytes);
        }
    }
    Ok(&[])
}

/// Decodes a message by its table, skipping unknown fields as protobuf requires.
fn message(bytes: &[u8], table: &Message) -> Result<Value, ProtobufError> {
    let mut fields = Map::new();
    let mut reader = Reader::new(bytes);
    while let Some((number, scalar)) = reader.next()? {
        let Some(field) = table.0.iter().find(|field| field.number == number) else {
            continue;
        };
        let Some(value) = value(field, scalar)? else { continue };
        match (field.repeated, &field.kind, value) {
            (false, Kind::TextMap | Kind::BytesMap | Kind::QuantityMap, Value::Object(entry)) => {
                if let Value::Object(present) = fields.entry(field.name).or_insert_with(|| json!({})) {
                    present.extend(entry);
                }
            }
            (true, _, value) => {
                if let Value::Array(present) = fields.entry(field.name).or_insert_with(|| json!([])) {
                    present.push(value);
                }
            }
            (false, _, value) => {
                fields.insert(field.name.to_owned(), value);
            }
        }
    }
    Ok(Value::Object(fields))
}

/// Decodes a field value. Returns `None` for a zero value that means unset.
fn value(field: &Field, scalar: Scalar<'_>) -> Result<Option<Value>, ProtobufError> {
    let expects = |expected| ProtobufError::Type {
        field: field.name,
        expected,
    };
    let keep_zero = field.optional || field.repeated;
    Ok(match (&field.kind, scalar) {
        (Kind::Text, Scalar::Bytes(bytes)) => {
            let text = std::str::from_utf8(bytes).map_err(|_| expects("UTF-8 text"))?;
            (keep_zero || !text.is_empty()).then(|| Value::from(text))
        }
        (Kind::Integer, Scalar::Varint(number)) => {
            // Negative numbers are written as the 64 bits of their two's complement.
            let number = number.cast_signed();
            (keep_zero || number != 0).then(|| Value::from(number))
        }
        (Kind::Boolean, Scalar::Varint(number)) => (keep_zero || number != 0).then_some(Value::Bool(number != 0)),
        (Kind::Message(table), Scalar::Bytes(bytes)) => Some(message(bytes, table)?)
            .filter(|inner| keep_zero || inner.as_object().is_some_and(|fields| !fields.is_empty())),
        (Kind::TextMap, Scalar::Bytes(bytes)) => {
            let entry = message(bytes, &tables::MAP_ENTRY)?;
            let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
            Some(json!({ text("key"): text("value") }))
        }
        (Kind::BytesMap, Scalar::Bytes(bytes)) => {
            let entry = message(bytes, &tables::BYTES_MAP_ENTRY)?;
            let value = Blob(bytes_of(bytes, tables::BYTES_MAP_VALUE)?.to_vec());
            let key = entry["key"].as_str().unwrap_or_default();
            Some(json!({ key: serde_json::to_value(value).unwrap_or_default() }))
        }
        (Kind::QuantityMap, Scalar::Bytes(bytes)) => {
            let entry = message(bytes, &tables::BYTES_MAP_ENTRY)?;
            let quantity = String::from_utf8_lossy(bytes_of(bytes_of(bytes, tables::BYTES_MAP_VALUE)?, 1)?);
            Some(json!({ entry["key"].as_str().unwrap_or_default(): quantity }))
        }
        (Kind::Time, Scalar::Bytes(bytes)) => {
            let unix_seconds = message(bytes, &tables::TIME)?["seconds"].as_i64().unwrap_or_default();
            Some(Value::from(Timestamp { unix_seconds }.to_string()))
        }
        (Kind::IntOrString, Scalar::Bytes(bytes)) => {
            let parts = message(bytes, &tables::INT_OR_STRING)?;
            let is_text = parts["type"].as_i64() == Some(1);
            let number = parts["intVal"].as_i64().unwrap_or_default();
            let text = parts["strVal"].as_str().unwrap_or_default();
            if is_text {
                (!text.is_empty()).then(|| Value::from(text))
            } else {
                (number != 0).then(|| Value::from(number))
            }
        }
        (
            Kind::Text
            | Kind::Message(_)
            | Kind::TextMap
            | Kind::BytesMap
            | Kind::QuantityMap
            | Kind::Time
            | Kind::IntOrString,
            Scalar::Varint(_) | Scalar::Fixed,
        ) => return Err(expects("a byte string")),
        (Kind::Integer | Kind::Boolean, Scalar::Bytes(_) | Scalar::Fixed) => return Err(expects("a number")),
    })
}

#[cfg(test)]
mod tests;
