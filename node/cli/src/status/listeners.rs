//! The failed conditions of listeners, for the field `problems` of the JSON output.

use serde::Serialize;
use serde_json::Value;

/// Listener conditions that indicate a problem unless they are `True`.
const WANTED_CONDITIONS: [&str; 3] = ["Accepted", "ResolvedRefs", "Programmed"];

/// A condition of a listener that should not be so.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Problem {
    pub(super) gateway: String,
    pub(super) listener: String,
    pub(super) condition: String,
    pub(super) status: String,
    pub(super) reason: String,
    pub(super) message: String,
}

pub(super) fn problems(gateway: &Value) -> Vec<Problem> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let metadata = &gateway["metadata"];
    let name = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
    let listeners = gateway["status"]["listeners"].as_array().into_iter().flatten();
    listeners
        .flat_map(|listener| {
            let conditions = listener["conditions"].as_array().into_iter().flatten();
            conditions.map(move |condition| (listener, condition))
        })
        .filter(|(_, condition)| is_bad(condition))
        .map(|(listener, condition)| Problem {
            gateway: name.clone(),
            listener: text(&listener["name"]),
            condition: text(&condition["type"]),
            status: text(&condition["status"]),
            reason: text(&condition["reason"]),
            message: text(&condition["message"]),
        })
        .collect()
}

fn is_bad(condition: &Value) -> bool {
    let holds = condition["status"] == "True";
    match condition["type"].as_str() {
        Some("Conflicted") => holds,
        Some(wanted) => !holds && WANTED_CONDITIONS.contains(&wanted),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_bad_conditions_are_problems() {
        let condition =
            |kind: &str, status: &str| json!({"type": kind, "status": status, "reason": "R", "message": "M"});
        let gateway = json!({
            "metadata": {"namespace": "shop", "name": "front"},
            "status": {"listeners": [
                {"name": "good", "conditions": [
                    condition("Accepted", "True"), condition("Conflicted", "False"), condition("Programmed", "True")
                ]},
                {"name": "bad", "conditions": [condition("Conflicted", "True"), condition("Programmed", "False")]},
            ]}
        });
        let found: Vec<_> = problems(&gateway)
            .into_iter()
            .map(|problem| (problem.gateway, problem.listener, problem.condition))
            .collect();
        let expected = [("shop/front", "bad", "Conflicted"), ("shop/front", "bad", "Programmed")];
        assert_eq!(
            found,
            expected.map(|(gateway, listener, condition)| {
                (gateway.to_owned(), listener.to_owned(), condition.to_owned())
            })
        );
    }
}
