//! The objects of a tenant, with the stored values for the flags that were omitted.

use guideway_client::{Client, RequestError};
use guideway_resources::Kind;
use guideway_resources::resource::{
    AddressRange, ExposurePolicy, ForwardingMode, IntOrString, ResourceQuota, RoleBinding, RoleKind, RoleRef, Subject,
    SubjectKind,
};
use guideway_wire::object_head::ObjectHead;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{CreateArgs, LABEL, NAME, Setting};

pub(super) async fn policy(
    client: &Client,
    args: &CreateArgs,
    addresses: Vec<AddressRange>,
) -> Result<ExposurePolicy, RequestError> {
    let mut modes = vec![ForwardingMode::Proxy];
    for mode in args.forwarding.iter().copied().map(ForwardingMode::from) {
        if !modes.contains(&mode) {
            modes.push(mode);
        }
    }
    let mut policy = ExposurePolicy {
        metadata: args.metadata(),
        ..ExposurePolicy::default()
    };
    let spec = &mut policy.spec;
    spec.addresses = Some(addresses);
    spec.endpoint_addresses = Some(args.endpoints.concat());
    spec.forwarding_modes = Some(modes);
    if let Some(ExposurePolicy { spec: stored, .. }) = find(client, args, Kind::ExposurePolicy).await? {
        if args.keeps(Setting::Pool) {
            spec.addresses = stored.addresses;
        }
        if args.keeps(Setting::Endpoints) {
            spec.endpoint_addresses = stored.endpoint_addresses;
        }
        if args.keeps(Setting::Forwarding) {
            spec.forwarding_modes = stored.forwarding_modes;
        }
    }
    Ok(policy)
}

/// The counts of Gateways, ListenerSets and Services bound the listeners, each of which gets at least one flow.
pub(super) async fn quota(client: &Client, args: &CreateArgs) -> Result<ResourceQuota, RequestError> {
    let addresses = args.max_addresses.unwrap_or(2).to_string();
    let flows = args.max_flows.unwrap_or(4096).to_string();
    let limits = [
        (
            "guideway.dev/addresses",
            addresses.as_str(),
            args.keeps(Setting::MaxAddresses),
        ),
        ("guideway.dev/flows", flows.as_str(), args.keeps(Setting::MaxFlows)),
        ("guideway.dev/objects", "1000", true),
        ("guideway.dev/bytes", "10Mi", true),
        ("guideway.dev/plan-size", "20000", true),
        ("guideway.dev/range-ports", "1000", true),
        ("count/gateways.gateway.networking.k8s.io", "10", true),
        ("count/listenersets.gateway.networking.k8s.io", "10", true),
        ("count/acmecertificates.guideway.dev", "100", true),
        ("services.loadbalancers", "10", true),
    ];
    let stored: Option<ResourceQuota> = find(client, args, Kind::ResourceQuota).await?;
    let mut quota = ResourceQuota {
        metadata: args.metadata(),
        ..ResourceQuota::default()
    };
    for (name, limit, is_kept) in limits {
        let limit = match &stored {
            Some(stored) if is_kept => stored.spec.hard.get(name).cloned(),
            _ => Some(IntOrString::String(limit.to_owned())),
        };
        quota.spec.hard.extend(limit.map(|limit| (name.to_owned(), limit)));
    }
    Ok(quota)
}

/// Also returns whether the stored one has another role, which cannot be changed in place.
pub(super) async fn binding(client: &Client, args: &CreateArgs) -> Result<(RoleBinding, bool), RequestError> {
    let mut given = vec![Subject::new(SubjectKind::Group, &args.own_group())];
    given.extend(args.groups.iter().map(|group| Subject::new(SubjectKind::Group, group)));
    given.extend(args.users.iter().map(|user| Subject::new(SubjectKind::User, user)));
    let mut binding = RoleBinding {
        metadata: args.metadata(),
        subjects: given.clone(),
        role_ref: RoleRef::new(RoleKind::ClusterRole, args.role.as_deref().unwrap_or("edit")),
    };
    let Some(RoleBinding { subjects, role_ref, .. }) = find(client, args, Kind::RoleBinding).await? else {
        return Ok((binding, false));
    };
    if args.keeps(Setting::Role) {
        binding.role_ref = role_ref.clone();
    }
    let is_kept = |subject: &Subject| match subject.kind {
        SubjectKind::User => args.keeps(Setting::User),
        SubjectKind::Group => args.keeps(Setting::Group),
        SubjectKind::ServiceAccount => true,
    };
    // The stored order stays, so that a run that changes nothing writes nothing.
    binding.subjects = subjects;
    binding
        .subjects
        .retain(|subject| is_kept(subject) || given.contains(subject));
    for subject in given {
        if !is_kept(&subject) && !binding.subjects.contains(&subject) {
            binding.subjects.push(subject);
        }
    }
    let has_other_role = binding.role_ref != role_ref;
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
async fn find<T: DeserializeOwned>(client: &Client, args: &CreateArgs, kind: Kind) -> Result<Option<T>, RequestError> {
    let info = kind.info();
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let path = format!(
        "/{root}/{}/namespaces/{}/{}/{NAME}",
        info.api_version(),
        args.name,
        info.plural
    );
    match client.find::<Value>(&path).await? {
        Some(stored) if ObjectHead::of(&stored).metadata.labels.get(LABEL) == Some(&args.name) => {
            Ok(Some(serde_json::from_value(stored)?))
        }
        _ => Ok(None),
    }
}
