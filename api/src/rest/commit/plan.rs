//! Completes a list of writes, so that afterwards the parts of every service equal its expansion.
//!
//! | the list writes | and so |
//! |---|---|
//! | a service | its parts are created, changed and deleted to match |
//! | a part | its service changes to the one that has exactly the new parts, or the list is refused |
//! | the deletion of a service | its parts go too, with the policies, Drains and Bans that apply only to them |
//! | a new service with the name of imported objects | it takes their place, and those that served only them go |
//! | several objects with a service's label, which amount to one | that service is stored |

mod from_parts;
mod imports;
mod leftovers;
mod to_parts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_resources::meta::Uid;
use guideway_resources::name::Name;
use guideway_resources::resource::ExposedService;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::command::Part;
use guideway_state::{Command, State};
use guideway_wire::change_set::ApplyResult;
use uuid::Uuid;

use super::MAX_OBJECTS;
use crate::http::query::ServiceOptions;
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::services::{self, as_service};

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
    /// It is the service of a part that the caller writes.
    Service,
    /// It applied only to a service that is deleted, or is an imported object that a service replaces.
    Leftover,
}

/// The requested writes to one service and its parts, as places in the list.
#[derive(Default)]
struct Group {
    /// The last one, if the service is deleted and created anew.
    service: Option<usize>,
    parts: Vec<usize>,
}

struct Planner<'a> {
    state: &'a State,
    is_rollback: bool,
    options: ServiceOptions,
    requested: Vec<Step>,
    /// The place of the last requested write to each object.
    places: BTreeMap<ObjectKey, usize>,
    /// The imported objects that services replace.
    imported: BTreeSet<ObjectKey>,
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
    let imported = match is_rollback {
        true => BTreeSet::new(),
        false => imports::delete_replaced(state, &mut requested)?,
    };
    let groups = groups(state, &requested);
    if groups.is_empty() {
        return Ok((requested, Vec::new()));
    }
    let mut planner = Planner {
        state,
        is_rollback,
        options,
        places: requested.iter().map(Step::key).zip(0..).collect(),
        requested,
        imported,
        derived: BTreeMap::new(),
        derived_count: 0,
        warnings: Vec::new(),
    };
    for (key, group) in &groups {
        planner.complete_group(key, group)?;
    }
    let mut steps = Vec::new();
    for (place, step) in planner.requested.into_iter().enumerate() {
        // A part has taken such an object over.
        if step.is_proposed || step.role != Role::Leftover {
            steps.push(step);
        }
        steps.extend(planner.derived.remove(&place).unwrap_or_default());
    }
    let mut warnings = planner.warnings;
    warnings.extend(admission_warnings(state, &steps));
    if !is_rollback {
        warnings.extend(leftovers::add(state, &mut steps));
    }
    Ok((steps, warnings))
}

fn groups(state: &State, requested: &[Step]) -> BTreeMap<ObjectKey, Group> {
    let mut groups = BTreeMap::<ObjectKey, Group>::new();
    for (place, step) in requested.iter().enumerate() {
        let key = step.key();
        if key.kind == Kind::ExposedService {
            groups.entry(key).or_default().service = Some(place);
            continue;
        }
        let stored = state.get(&key);
        let owner = stored.and_then(parts::owner);
        let labelled = step.written().or(stored).and_then(parts::labelled_service);
        if let Some(service) = owner.or(labelled) {
            groups.entry(service).or_default().parts.push(place);
        }
    }
    groups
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
    fn complete_group(&mut self, key: &ObjectKey, group: &Group) -> Result<(), Status> {
        // Only the planner says who owns an object.
        for &place in &group.parts {
            if let Some(object) = self.requested[place].written_mut() {
                parts::set_owner(object, None);
            }
        }
        let writes_part = |place: &usize| self.is_rollback || self.requested[*place].written().is_some();
        let has_parts = group.parts.iter().any(writes_part);
        let place = group.service.or(group.parts.first().copied()).unwrap_or_default();
        let result = match group.service.map(|place| self.requested[place].written().is_some()) {
            Some(false) => self.delete_service(key, place),
            Some(true) if !has_parts => self.write_service(key, place),
            // A client that creates objects one at a time, such as Terraform, must be able to delete them so.
            None if group.parts.len() == 1 && self.state.get(key).is_none() => Ok(()),
            Some(true) | None => self.write_parts(key, group, place),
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
        self.derived_count += usize::from(step.result != ApplyResult::Deleted && step.role != Role::Service);
        self.derived.entry(place).or_default().push_mut(step)
    }

    /// The requested write to an object, if there is one.
    fn request_for(&self, key: &ObjectKey) -> Option<&Step> {
        self.places.get(key).map(|place| &self.requested[*place])
    }

    /// The service before the writes.
    fn service_before(&self, key: &ObjectKey) -> Option<Arc<ExposedService>> {
        as_service(self.state.get(key)?).cloned()
    }
}

impl Step {
    pub(super) fn requested(state: &State, label: String, target: Target, command: Command) -> Step {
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
    pub(super) fn object(&self, before: &State) -> Object {
        if let Some(written) = self.written() {
            return written.clone();
        }
        let key = self.key();
        match before.get(&key) {
            Some(stored) => stored.clone(),
            None => Arc::new(named(&key)).into(),
        }
    }

    pub(super) fn key(&self) -> ObjectKey {
        key_of(&self.command)
    }

    /// `None` for a deletion.
    fn written(&self) -> Option<&Object> {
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

fn key_of(command: &Command) -> ObjectKey {
    match command {
        Command::Create { object, .. } | Command::Replace { object, .. } => object.key(),
        Command::Delete { key, .. } => key.clone(),
        _ => ObjectKey::default(),
    }
}

/// A service that has only its name.
fn named(key: &ObjectKey) -> ExposedService {
    let mut service = ExposedService::default();
    let Name { namespace, name } = Name::of_key(key);
    service.metadata.namespace = namespace;
    service.metadata.name = name;
    service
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
