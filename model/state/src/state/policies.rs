//! Refuses a write that gives one target the same setting twice.

use guideway_resources::inheritance::fields_of;
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::validation::{Cause, CauseReason};
use guideway_status::policy::conflicts;
use guideway_status::precedence::Conflict;

use super::State;
use crate::command::{Command, Part};
use crate::outcome::Refusal;

/// The traffic policies that a command writes, and the state before it. They are checked after the whole command, so that it can move a
/// setting from one policy to another.
pub(super) struct PolicyWrites {
    before: State,
    /// Each with its place in a group of commands.
    policies: Vec<(Option<usize>, ObjectKey)>,
}

impl PolicyWrites {
    /// `None` if there is nothing to check. Policies from Kubernetes cannot be refused; their status shows a conflict.
    pub(super) fn of(state: &State, command: &Command) -> Option<PolicyWrites> {
        let policies = written(command, None);
        (state.level >= level::INHERITANCE && !policies.is_empty()).then(|| PolicyWrites {
            before: state.clone(),
            policies,
        })
    }

    /// Restores the state if the command has added a conflict.
    pub(super) fn admit(self, after: &mut State) -> Result<(), Refusal> {
        for (place, key) in self.policies {
            let causes = new_conflicts(&self.before, after, &key);
            if !causes.is_empty() {
                *after = self.before;
                let refusal = Refusal::Invalid { key, causes };
                return Err(match place {
                    Some(place) => Refusal::Together {
                        place,
                        refusal: Box::new(refusal),
                    },
                    None => refusal,
                });
            }
        }
        Ok(())
    }
}

fn written(command: &Command, place: Option<usize>) -> Vec<(Option<usize>, ObjectKey)> {
    match command {
        Command::Create { object, .. }
        | Command::Replace {
            object,
            part: Part::Main,
            ..
        } if matches!(object.kind(), Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy) => {
            vec![(place, object.key())]
        }
        Command::Authored { command, .. } | Command::Provisional { command, .. } => written(command, place),
        Command::Together(commands) => {
            let each = commands.iter().enumerate();
            each.flat_map(|(place, command)| written(command, Some(place)))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// The conflicts on the first target that has any new ones.
fn new_conflicts(before: &State, after: &State, key: &ObjectKey) -> Vec<Cause> {
    let Some(policy) = after.get(key).and_then(Object::as_policy) else {
        return Vec::new();
    };
    let mut per_target = policy.targets.iter().map(|target| {
        let mut found = conflicts(after, &policy, target);
        found.retain(|conflict| conflict.ignored.1 == *key || conflict.winner == *key);
        if !found.is_empty() {
            let known = conflicts(before, &policy, target);
            found.retain(|conflict| !known.contains(conflict));
        }
        let section = target.section_name.iter().map(|name| format!("/{name}"));
        let target = format!("{} {}{}", target.kind, target.name, String::from_iter(section));
        Vec::from_iter(found.iter().map(|conflict| cause(key, &target, conflict)))
    });
    per_target.find(|causes| !causes.is_empty()).unwrap_or_default()
}

fn cause(written: &ObjectKey, target: &str, conflict: &Conflict) -> Cause {
    let ((setting, ignored), winner) = (&conflict.ignored, &conflict.winner);
    let other = if ignored == written { winner } else { ignored };
    let field = format!("spec.{}", fields_of(setting).next().unwrap_or_default());
    let (field, message) = match (conflict.is_duplicate, ignored == written) {
        (true, _) => (
            field,
            format!("{other} already sets it for {target}; change it there, or remove it there first"),
        ),
        (false, true) => (
            field,
            format!(
                "cannot be combined with the settings of {other}, which also targets {target}; change one of the two"
            ),
        ),
        (false, false) => (
            "spec".to_owned(),
            format!("cannot be combined with {field} of {other}, which also targets {target}; change one of the two"),
        ),
    };
    Cause {
        field,
        reason: CauseReason::FieldValueForbidden,
        message,
    }
}
