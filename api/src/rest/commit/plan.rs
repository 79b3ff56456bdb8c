//! Completes a list of writes, so that afterwards the parts of every service equal its expansion.
//!
//! | the list writes | and so |
//! |---|---|
//! | a service | its parts are created, changed and deleted to match |
//! | the deletion of a service | its parts go too, with the policies, Drains and Bans that apply only to them |
//! | a part | it is refused |

mod admission;
mod carried_over;
mod leftovers;
mod read_only;
mod to_parts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_resources::meta::Uid;
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::command::Part;
use guideway_state::{Command, State};
use guideway_wire::change_set::ApplyResult;
use uuid::Uuid;

use super::{MAX_OBJECTS, order};
use crate::http::query::ServiceOptions;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::services;

/// One write.
pub(super) struct Step {
    /// The name, in messages, of the requested write that it stems from.
    pub(super) label: String,
    pub(super) target: Target,
    pub(super) command: Command,
    pub(super) role: Role,
    pub(super) result: ApplyResult,
    /// False if it changes nothing, or if other steps carry it out.
    pub(super) is_proposed: bool,
}

/// Why an object is written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Role {
    /// The caller has asked for it.
    Requested,
    /// It is a part of this service.
    Part(Arc<ExposedService>),
    /// It applied only to a service that is deleted.
    Leftover,
}

struct Planner<'a> {
    state: &'a State,
    is_rollback: bool,
    options: ServiceOptions,
    requested: Vec<Step>,
    /// The place of the last requested write to each object.
    places: BTreeMap<ObjectKey, usize>,
    /// The parts that the services so far have, or are to have.
    claimed: BTreeSet<ObjectKey>,
    /// The further steps, by the place of the requested one that they follow.
    derived: BTreeMap<usize, Vec<Step>>,
    derived_count: usize,
    warnings: Vec<String>,
}

/// Returns all steps in their order, and the warnings about the services among them.
pub(super) fn complete(
    state: &State,
    mut requested: Vec<Step>,
    is_rollback: bool,
    options: ServiceOptions,
) -> Result<(Vec<Step>, Vec<String>), Status> {
    let places = BTreeMap::from_iter(requested.iter().map(Step::key).zip(0..));
    for step in &mut requested {
        let checked = read_only::check(state, step, is_rollback, |service| places.contains_key(service));
        checked.map_err(|status| status.within(&step.label))?;
    }
    let services = places.iter().filter(|(key, _)| key.kind == Kind::ExposedService);
    let services = Vec::from_iter(services.map(|(_, place)| *place));
    let mut planner = Planner {
        state,
        is_rollback,
        options,
        places,
        requested,
        claimed: BTreeSet::new(),
        derived: BTreeMap::new(),
        derived_count: 0,
        warnings: Vec::new(),
    };
    for place in services {
        planner.complete_service(place)?;
    }
    let mut steps = Vec::new();
    for (place, step) in planner.requested.into_iter().enumerate() {
        steps.push(step);
        steps.extend(planner.derived.remove(&place).unwrap_or_default());
    }
    let mut warnings = planner.warnings;
    warnings.extend(admission_warnings(state, &steps));
    if is_rollback {
        return Ok((order::admissible(state, steps), warnings));
    }
    warnings.extend(leftovers::add(state, &mut steps));
    Ok((steps, warnings))
}

/// The warnings about parts that depend on other objects, in the terms of their services.
fn admission_warnings(state: &State, steps: &[Step]) -> Vec<String> {
    if !steps.iter().any(|step| matches!(step.role, Role::Part(_))) {
        return Vec::new();
    }
    let written = Vec::from_iter(steps.iter().filter_map(|step| Some((step, step.written()?))));
    let objects = Vec::from_iter(written.iter().map(|(_, object)| *object));
    let mut warnings = Vec::new();
    for ((step, object), texts) in written.iter().zip(state.warnings_for_all(&objects)) {
        if let Role::Part(service) = &step.role {
            let translate = |text: &String| guideway_expose::warning_in_service(&service.spec, object.kind(), text);
            warnings.extend(texts.iter().map(|text| step.labelled(&translate(text))));
        }
    }
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert(warning.clone()));
    warnings
}

impl Planner<'_> {
    /// Adds the steps that follow from the last write to a service, which is at `place`.
    fn complete_service(&mut self, place: usize) -> Result<(), Status> {
        let result = match self.requested[place].written() {
            Some(Object::ExposedService(service)) => self.write_service(place, Arc::clone(service)),
            _ => self.delete_service(place),
        };
        result.map_err(|status| status.within(&self.requested[place].label))?;
        if self.derived_count > MAX_OBJECTS && !self.is_rollback {
            return Err(services::too_many_parts(self.derived_count));
        }
        Ok(())
    }

    /// Adds a step after the requested one at `place`.
    fn derive(&mut self, place: usize, command: Command, role: Role) -> &mut Step {
        let source = &self.requested[place];
        let target = source.target.of(&key_of(&command));
        let mut step = Step::requested(self.state, source.label.clone(), target, command);
        step.role = role;
        self.derived_count += usize::from(step.result != ApplyResult::Deleted);
        self.derived.entry(place).or_default().push_mut(step)
    }

    /// The requested write to an object, if there is one.
    fn request_for(&self, key: &ObjectKey) -> Option<&Step> {
        self.places.get(key).map(|place| &self.requested[*place])
    }
}

impl Step {
    pub(super) fn requested(state: &State, label: String, target: Target, mut command: Command) -> Step {
        // The version of a service covers its parts, so those that are deleted with it are all that it has at the commit.
        if let Command::Delete { key, expected, .. } = &mut command
            && key.kind == Kind::ExposedService
        {
            *expected = expected.or(state.get(key).map(|stored| stored.meta().resource_version));
        }
        let result = match &command {
            Command::Create { .. } => ApplyResult::Created,
            Command::Replace { object, .. } if state.get(&object.key()) == Some(object) => ApplyResult::Unchanged,
            Command::Replace { .. } => ApplyResult::Configured,
            _ => ApplyResult::Deleted,
        };
        Step {
            label,
            target,
            command,
            role: Role::Requested,
            result,
            is_proposed: true,
        }
    }

    /// The object of a step that is not proposed.
    pub(super) fn object<'a>(&'a self, before: &'a State) -> Option<&'a Object> {
        self.written().or_else(|| before.get(&self.key()))
    }

    pub(super) fn key(&self) -> ObjectKey {
        key_of(&self.command)
    }

    /// `None` for a deletion.
    pub(super) fn written(&self) -> Option<&Object> {
        match &self.command {
            Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
            _ => None,
        }
    }

    fn written_mut(&mut self) -> Option<&mut Object> {
        match &mut self.command {
            Command::Create { object, .. } | Command::Replace { object, .. } => Some(object),
            _ => None,
        }
    }

    fn labelled(&self, message: &str) -> String {
        match self.label.as_str() {
            "" => message.to_owned(),
            label => format!("{label}: {message}"),
        }
    }
}

pub(crate) fn key_of(command: &Command) -> ObjectKey {
    match command {
        Command::Create { object, .. } | Command::Replace { object, .. } => object.key(),
        Command::Delete { key, .. } => key.clone(),
        _ => ObjectKey::default(),
    }
}

/// The command that stores an object, provided that the stored one stays as it is until then.
fn put(state: &State, object: Object) -> Command {
    match state.get(&object.key()).map(Object::meta) {
        Some(stored) => Command::Replace {
            part: Part::Main,
            expected: Some(stored.resource_version),
            uid: Some(stored.uid.clone()),
            object,
        },
        None => Command::Create {
            object,
            uid: Uid(Uuid::new_v4().to_string()),
        },
    }
}

fn delete(stored: &Object) -> Command {
    Command::Delete {
        key: stored.key(),
        expected: None,
        uid: Some(stored.meta().uid.clone()),
    }
}
