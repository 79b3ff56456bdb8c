//! RBAC authorization of a request.

mod loopback;
mod watch;

use guideway_oidc::TENANT_GROUP_PREFIX;
use guideway_resources::resource::OidcProvider;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::rbac::{self, Attributes, GrantRefusal, ResourceAttributes, authorize};

use crate::catalog::{Resource, Source, Verb};
use crate::context::Server;
use crate::http::errors;
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;

pub(crate) use self::loopback::restrict_endpoints;
pub(crate) use self::watch::WatchAuthorization;

/// Authorizes a resource request before any lookup, so that a denial does not reveal whether the object exists.
pub(crate) fn check(server: &Server, target: &Target, verb: Verb, parameters: &Parameters) -> Result<(), Status> {
    check_verb(server, target, verb.as_str(), requested_name(target, verb, parameters))
}

/// The requested object's name; empty for a collection.
fn requested_name<'a>(target: &'a Target, verb: Verb, parameters: &'a Parameters) -> &'a str {
    match &target.name {
        Some(name) => name,
        None if verb == Verb::Create => "",
        None => named_by_selector(parameters),
    }
}

/// Checks one verb on the target's resource, in its namespace.
pub(crate) fn check_verb(server: &Server, target: &Target, verb: &str, name: &str) -> Result<(), Status> {
    let state = server.cluster.watch().borrow().state.clone();
    check_in(&state, target, verb, name)
}

/// Like [`check_verb`], against the given state.
pub(crate) fn check_in(state: &State, target: &Target, verb: &str, name: &str) -> Result<(), Status> {
    let namespace = match target.resource.source {
        // A Namespace object is authorized within its own namespace.
        Source::Stored(Kind::Namespace) => name,
        Source::Stored(_) | Source::Computed(_) => target.namespace.as_deref().unwrap_or_default(),
    };
    let verb = target.resource.authorized_verb(verb);
    let writes_drain = target.drain && verb != Verb::Get.as_str();
    let resource = if writes_drain {
        target.resource
    } else {
        target.resource.authorized_as()
    };
    let on = ResourceAttributes {
        group: resource.group,
        resource: resource.plural,
        subresource: match (target.status, writes_drain) {
            (true, _) => "status",
            (false, true) => "drain",
            (false, false) => "",
        },
        namespace,
        name,
    };
    let attributes = Attributes::resource(verb, on);
    if target.resource.is_service() {
        let on_service = Attributes::resource(verb, of_service(target, name));
        let is_allowed = |attributes| authorize(state, &target.caller.user, attributes).allowed;
        if is_allowed(&on_service) || is_allowed(&attributes) || can_change_service(state, target, verb) {
            return Ok(());
        }
        return Err(forbidden(&target.resource, name, &target.caller, &on_service));
    }
    if authorize(state, &target.caller.user, &attributes).allowed
        || (writes_drain && can_write_drains(state, target, verb))
    {
        return Ok(());
    }
    Err(forbidden(&target.resource, name, &target.caller, &attributes))
}

fn of_service<'a>(target: &'a Target, name: &'a str) -> ResourceAttributes<'a> {
    ResourceAttributes {
        group: target.resource.group,
        resource: target.resource.plural,
        subresource: "",
        namespace: target.namespace.as_deref().unwrap_or_default(),
        name,
    }
}

/// Whether the target is a service, and a rule on `exposedservices` grants one of these verbs on it. That covers all its parts.
pub(crate) fn is_granted_on_service(state: &State, target: &Target, verbs: &[Verb]) -> bool {
    let is_granted = |verb: &Verb| {
        let name = if *verb == Verb::Create { "" } else { target.name() };
        let attributes = Attributes::resource(verb.as_str(), of_service(target, name));
        authorize(state, &target.caller.user, &attributes).allowed
    };
    target.resource.is_service() && verbs.iter().any(is_granted)
}

/// Checks the permission on a part that a request to its service needs, if no rule on `exposedservices` grants that request.
pub(crate) fn check_part(
    state: &State,
    (service, verb_on_service): (&Target, Verb),
    (part, verb): (&ObjectKey, Verb),
) -> Result<(), Status> {
    let name = if verb == Verb::Create { "" } else { &part.name };
    if check_in(state, &service.of(part), verb.as_str(), name).is_ok() {
        return Ok(());
    }
    let resource = &service.resource;
    let attributes = Attributes::resource(verb_on_service.as_str(), of_service(service, service.name()));
    let user = &service.caller.user.name;
    let refusal = match is_granted_on_service(state, service, &[verb_on_service]) {
        true => format!(
            "it would take over {part}, and user {user:?} may not {} that",
            verb.as_str()
        ),
        false => format!(
            "user {user:?} may neither {attributes} nor {} its {}",
            verb.as_str(),
            part.kind.info().plural
        ),
    };
    let status = Status::forbidden(format!(
        "{} {:?} is forbidden: {refusal}",
        resource.qualified(),
        service.name()
    ));
    Err(status
        .about(resource.group, resource.plural, service.name())
        .for_lack_of_role())
}

/// Whether a caller may change an ExposedService through its Backend. Each part that changes is authorized too.
fn can_change_service(state: &State, target: &Target, verb: &str) -> bool {
    let on = ResourceAttributes {
        group: "guideway.dev",
        resource: "backends",
        namespace: target.namespace.as_deref().unwrap_or_default(),
        name: target.name.as_deref().unwrap_or_default(),
        ..ResourceAttributes::default()
    };
    [Verb::Patch, Verb::Update].map(Verb::as_str).contains(&verb)
        && authorize(state, &target.caller.user, &Attributes::resource(verb, on)).allowed
}

/// Whether a caller could write the Drain of a server directly.
fn can_write_drains(state: &State, target: &Target, verb: &str) -> bool {
    let on = ResourceAttributes {
        group: "guideway.dev",
        resource: "drains",
        ..ResourceAttributes::default()
    };
    let verb = if verb == Verb::Delete.as_str() {
        verb
    } else {
        Verb::Create.as_str()
    };
    authorize(state, &target.caller.user, &Attributes::resource(verb, on)).allowed
}

/// Whether a caller may list a cluster-scoped resource of Guideway's group.
pub(crate) fn can_list(state: &State, caller: &Caller, resource: &str) -> bool {
    let on = ResourceAttributes {
        group: "guideway.dev",
        resource,
        ..ResourceAttributes::default()
    };
    authorize(state, &caller.user, &Attributes::resource("list", on)).allowed
}

/// Whether a caller may get a namespace's TLSRoutes, which can share a port with other namespaces.
pub(crate) fn can_get_routes(state: &State, caller: &Caller, namespace: &str) -> bool {
    let info = Kind::TlsRoute.info();
    let on = ResourceAttributes {
        group: info.group,
        resource: info.plural,
        namespace,
        ..ResourceAttributes::default()
    };
    authorize(state, &caller.user, &Attributes::resource("get", on)).allowed
}

/// Authorizes a request for a non-resource path.
pub(crate) fn check_path(server: &Server, caller: &Caller, verb: &str, path: &str) -> Result<(), Status> {
    let state = server.cluster.watch().borrow().state.clone();
    let attributes = Attributes::path(verb, path);
    if authorize(&state, &caller.user, &attributes).allowed {
        return Ok(());
    }
    Err(Status::forbidden(format!(
        "forbidden: user {:?} may not {attributes}",
        caller.user.name
    )))
}

/// Prevents privilege escalation through a role's rules, a binding's role, a token's user, an OIDCProvider, the API's certificate, or a
/// request for an address that the namespace may not have.
pub(crate) fn check_grant(state: &State, target: &Target, object: &Object) -> Result<(), Status> {
    state.check_address_requests(object).map_err(errors::refused)?;
    let user = &target.caller.user;
    let refused = |refusal: GrantRefusal| {
        let resource = &target.resource;
        Status::forbidden(format!(
            "{} {:?} is forbidden: {refusal}",
            resource.qualified(),
            object.meta().name
        ))
        .about(resource.group, resource.plural, &object.meta().name)
    };
    rbac::check_rules(state, user, object).map_err(refused)?;
    rbac::check_binding(state, user, object).map_err(refused)?;
    if let Object::OidcProvider(provider) = object {
        return check_provider(state, target, provider);
    }
    if let Object::IpAddressPool(pool) = object
        && let Some(wanted) = &pool.spec.api_certificate
        && state.api_certificates().all(|(stored, _)| stored != wanted)
    {
        // The API would prove to clients that it has the Secret's key.
        let on = ResourceAttributes {
            resource: "secrets",
            namespace: &wanted.namespace,
            name: &wanted.secret_name,
            ..ResourceAttributes::default()
        };
        let attributes = Attributes::resource("get", on);
        if !authorize(state, user, &attributes).allowed {
            return Err(forbidden(
                &target.resource,
                &pool.metadata.name,
                &target.caller,
                &attributes,
            ));
        }
    }
    let Object::ApiToken(token) = object else { return Ok(()) };
    let others = std::iter::once(("users", &token.spec.user))
        .filter(|(_, name)| **name != user.name)
        .chain(token.spec.groups.iter().map(|group| ("groups", group)))
        .filter(|(resource, name)| *resource == "users" || !user.is_in(name));
    for (resource, name) in others {
        let on = ResourceAttributes {
            resource,
            name,
            ..ResourceAttributes::default()
        };
        if !authorize(state, user, &Attributes::resource("impersonate", on)).allowed {
            return Err(Status::forbidden(format!(
                "{} {:?} is forbidden: user {:?} cannot create a token for {resource} {name:?}, and may not \
                 impersonate {resource}",
                target.resource.qualified(),
                object.meta().name,
                user.name
            ))
            .about(target.resource.group, target.resource.plural, &object.meta().name));
        }
    }
    Ok(())
}

/// Prevents privilege escalation: the author of an OIDCProvider can sign in as any of its users, and receives the client secret.
fn check_provider(state: &State, target: &Target, provider: &OidcProvider) -> Result<(), Status> {
    if provider.groups_prefix() == TENANT_GROUP_PREFIX {
        let cause = Cause {
            field: "spec.groupsPrefix".to_owned(),
            reason: CauseReason::FieldValueInvalid,
            message: format!(
                "Invalid value: {TENANT_GROUP_PREFIX:?}: the groups of tenants have this prefix, so a claim could name them; \
                 set another, and grant a group with `guideway tenant create --group`"
            ),
        };
        let resource = Resource::stored(Kind::OidcProvider);
        return Err(Status::invalid(&resource, &provider.metadata.name, vec![cause]));
    }
    let any = |resource| ResourceAttributes {
        resource,
        ..ResourceAttributes::default()
    };
    let mut needed = vec![("impersonate", any("users")), ("impersonate", any("groups"))];
    if let Some(secret) = &provider.spec.client_secret_ref {
        let on = ResourceAttributes {
            namespace: &secret.namespace,
            name: &secret.name,
            ..any("secrets")
        };
        needed.push(("get", on));
    }
    needed.into_iter().try_for_each(|(verb, on)| {
        let attributes = Attributes::resource(verb, on);
        if authorize(state, &target.caller.user, &attributes).allowed {
            return Ok(());
        }
        Err(forbidden(
            &target.resource,
            &provider.metadata.name,
            &target.caller,
            &attributes,
        ))
    })
}

/// Checks that the caller may update an object of another kind that is embedded in the request.
pub(crate) fn check_embedded(server: &Server, target: &Target, kind: Kind, object: &Object) -> Result<(), Status> {
    let meta = object.meta();
    let embedded = Target {
        resource: Resource::stored(kind),
        namespace: Some(meta.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        name: Some(meta.name.clone()),
        status: false,
        drain: false,
        ..target.clone()
    };
    check_verb(server, &embedded, Verb::Update.as_str(), &meta.name)
}

/// The name in a `metadata.name=x` field selector, which lets a rule for a single object authorize a list or watch.
fn named_by_selector(parameters: &Parameters) -> &str {
    let selector = parameters.get("fieldSelector").unwrap_or_default();
    let name = selector.strip_prefix("metadata.name=").unwrap_or_default();
    let name = name.strip_prefix('=').unwrap_or(name);
    if name.contains([',', '=', '!']) { "" } else { name }
}

fn forbidden(resource: &Resource, name: &str, caller: &Caller, attributes: &Attributes<'_>) -> Status {
    let quoted_name = if name.is_empty() {
        String::new()
    } else {
        format!(" {name:?}")
    };
    Status::forbidden(format!(
        "{}{quoted_name} is forbidden: user {:?} may not {attributes}",
        resource.qualified(),
        caller.user.name
    ))
    .about(resource.group, resource.plural, name)
    .for_lack_of_role()
}
