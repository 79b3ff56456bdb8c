//! Lays out services and address pools as a person would: several fields on a line.

use serde_json::Value;
use serde_saphyr::FlowSeq;

use super::{Printable, YamlError, yaml};

/// Lines are filled up to this column.
const WIDTH: usize = 140;

/// One YAML document for each object. Other kinds keep one field on each line.
pub(crate) fn compact_yaml(objects: &[Value]) -> Result<String, YamlError> {
    let document = |object: &Value| match object.as_object() {
        Some(fields) if object["kind"] == "ExposedService" || object["kind"] == "IPAddressPool" => {
            fields.iter().map(|(name, value)| field(name, value)).collect()
        }
        _ => yaml(std::slice::from_ref(object)),
    };
    Ok(objects
        .iter()
        .map(document)
        .collect::<Result<Vec<String>, _>>()?
        .join("---\n"))
}

/// A field at the top level.
fn field(name: &str, value: &Value) -> Result<String, YamlError> {
    let mut text = format!("{name}:");
    let mut column = text.len();
    for piece in pieces(value, WIDTH - "spec: ".len())? {
        let is_full = column + 1 + piece.len() > WIDTH && column > name.len() + 1;
        text.push_str(if is_full { "\n  " } else { " " });
        column = piece.len() + if is_full { 2 } else { column + 1 };
        text.push_str(&piece);
    }
    Ok(text + "\n")
}

/// A value in flow style, divided after the commas at which a line may end. What fits into `room` stays together.
fn pieces(value: &Value, room: usize) -> Result<Vec<String>, YamlError> {
    let (brackets, items): (_, Vec<(String, &Value)>) = match value {
        Value::Array(items) => (['[', ']'], items.iter().map(|item| (String::new(), item)).collect()),
        Value::Object(fields) => {
            let named = fields
                .iter()
                .map(|(name, value)| Ok((scalar(&Value::from(name.as_str()))? + ": ", value)));
            (['{', '}'], named.collect::<Result<_, YamlError>>()?)
        }
        other => return Ok(vec![scalar(other)?]),
    };
    let (mut all, mut opening) = (Vec::<String>::new(), brackets[0].to_string());
    for (prefix, item) in items {
        if let Some(last) = all.last_mut() {
            last.push(',');
        }
        let prefix = std::mem::take(&mut opening) + &prefix;
        let mut own = pieces(item, room.saturating_sub(prefix.len() + 1))?;
        own[0].insert_str(0, &prefix);
        all.append(&mut own);
    }
    match all.last_mut() {
        Some(last) => last.push(brackets[1]),
        None => all.push(String::from_iter(brackets)),
    }
    let whole = all.join(" ");
    Ok(if whole.len() <= room { vec![whole] } else { all })
}

/// A scalar as the library writes it inside brackets.
fn scalar(value: &Value) -> Result<String, YamlError> {
    let list = serde_saphyr::to_string(&FlowSeq([Printable(value)])).map_err(|error| YamlError(error.to_string()))?;
    let item = list
        .trim_end()
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    item.map(str::to_owned)
        .ok_or_else(|| YamlError(format!("{list} is no list")))
}
