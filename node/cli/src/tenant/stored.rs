//! The objects of a tenant, with the stored values for the flags that were omitted.

use guideway_client::{Client, RequestError};
use guideway_wire::object_head::ObjectHead;
use serde_json::Value;

use super::{CreateArgs, LABEL, Setting};
use crate::manifest;

pub(super) async fn policy(client: &Client, args: &CreateArgs, mut policy: Value) -> Result<Value, RequestError> {
    if let Some(stored) = find(client, &policy).await? {
        keep(&mut policy["spec"], &stored["spec"], |field| match field {
            "addresses" => args.keeps(Setting::Pool),
            "endpointAddresses" => args.keeps(Setting::Endpoints),
            "forwardingModes" => args.keeps(Setting::Forwarding),
            _ => true,
        });
    }
    Ok(policy)
}

pub(super) async fn quota(client: &Client, args: &CreateArgs) -> Result<Value, RequestError> {
    let mut quota = args.quota();
    if let Some(stored) = find(client, &quota).await? {
        keep(
            &mut quota["spec"]["hard"],
            &stored["spec"]["hard"],
            |field| match field {
                "guideway.dev/addresses" => args.keeps(Setting::MaxAddresses),
                "guideway.dev/flows" => args.keeps(Setting::MaxFlows),
                _ => true,
            },
        );
    }
    Ok(quota)
}

/// Also returns whether the stored one has another role, which cannot be changed in place.
pub(super) async fn binding(client: &Client, args: &CreateArgs) -> Result<(Value, bool), RequestError> {
    let mut binding = args.binding();
    let Some(stored) = find(client, &binding).await? else {
        return Ok((binding, false));
    };
    if args.keeps(Setting::Role) {
        binding["roleRef"] = stored["roleRef"].clone();
    }
    let is_kept = |subject: &Value| match subject["kind"].as_str() {
        Some("User") => args.keeps(Setting::User),
        Some("Group") => args.keeps(Setting::Group),
        _ => true,
    };
    let [mut subjects, given] = [&stored, &binding].map(|one| one["subjects"].as_array().cloned().unwrap_or_default());
    // The stored order stays, so that a run that changes nothing writes nothing.
    subjects.retain(|subject| is_kept(subject) || given.contains(subject));
    for subject in given {
        if !is_kept(&subject) && !subjects.contains(&subject) {
            subjects.push(subject);
        }
    }
    binding["subjects"] = subjects.into();
    let has_other_role = binding["roleRef"] != stored["roleRef"];
    Ok((binding, has_other_role))
}

impl CreateArgs {
    fn keeps(&self, setting: Setting) -> bool {
        let is_omitted = match setting {
            Setting::User => self.users.is_empty(),
            Setting::Group => self.groups.is_empty(),
            Setting::Role => self.role.is_none(),
            Setting::Pool => self.pools.is_empty(),
            Setting::Endpoints => self.endpoints.is_empty(),
            Setting::Forwarding => self.forwarding.is_empty(),
            Setting::MaxAddresses => self.max_addresses.is_none(),
            Setting::MaxFlows => self.max_flows.is_none(),
        };
        is_omitted && !self.reset.contains(&setting)
    }
}

/// The stored object, if this command created it. Another one must not weaken the defaults.
async fn find(client: &Client, object: &Value) -> Result<Option<Value>, RequestError> {
    let stored = client.find(&manifest::path(object)).await?;
    let tenant_of = |object: &Value| ObjectHead::of(object).metadata.labels.remove(LABEL);
    Ok(stored.filter(|stored| tenant_of(stored) == tenant_of(object)))
}

/// Gives the selected fields their stored values, and removes those that have none.
fn keep(fields: &mut Value, stored: &Value, is_kept: impl Fn(&str) -> bool) {
    if let Value::Object(fields) = fields {
        fields.retain(|name, value| {
            if is_kept(name) {
                *value = stored[name].clone();
            }
            !value.is_null()
        });
    }
}
