//! Takes the flags that an update omits from the stored objects.
//!
//! Server-side apply removes the fields that their manager omits, so this command's fields are sent again. Those of other
//! managers stay without that.

use guideway_client::list::{DEFAULT_LIMIT, Selectors, list};
use guideway_client::{Client, RequestError};
use guideway_model::resource::Listener;
use serde_json::Value;

use super::check::Check;
use super::endpoints::{overlap, shown, without_port};
use super::{ExposeArgs, ExposeError, Forwarding, LABEL, MANAGER, Setting};
use crate::apply;
use crate::manifest::{self, Protocol};

pub(super) async fn fill_omitted(client: &Client, mut args: ExposeArgs) -> Result<ExposeArgs, ExposeError> {
    let backend = find(client, &args, &args.backend()).await?;
    let gateway = find(client, &args, &args.gateway()).await?;
    let policy = find(client, &args, &args.policy()).await?;
    let tls_route = find(client, &args, &args.route(Protocol::Tls)).await?;
    let hostnames = strings(items(&tls_route["spec"]["hostnames"]));
    if args.protocol() == Protocol::Tcp {
        args.udp = !find(client, &args, &args.route(Protocol::Udp)).await?.is_null();
        args.sni.clone_from(&hostnames);
    }
    args.is_exported = [&backend, &gateway].into_iter().any(is_exported);
    if args.is_exported && !args.reset.is_empty() {
        let problem = "--reset: `guideway apply` manages this service; remove the setting from its file, and apply that with --prune";
        return Err(ExposeError::Usage(problem.to_owned()));
    }
    let routes = routes(client, &args, &gateway).await?;
    fill_endpoints(&mut args, &gateway, &backend, &routes);
    args.add_and_remove().map_err(ExposeError::Usage)?;
    args.close_on_down |=
        own_spec(&backend)["healthCheck"]["sessionsOnDown"] == "Close" && !args.reset.contains(&Setting::CloseOnDown);
    let had_quic = items(&own_spec(&gateway)["listeners"])
        .any(|listener| listener["protocol"] == Listener::QUIC && listener["name"] == "quic-1");
    args.quic |= had_quic && !args.reset.contains(&Setting::Quic);
    let was_terminated = items(&own_spec(&gateway)["listeners"]).any(|listener| listener["tls"]["mode"] == "Terminate");
    if was_terminated && !args.udp {
        let certificate = find(client, &args, &args.certificate()).await?;
        args.acme |= !args.reset.contains(&Setting::Acme);
        args.obsolete
            .extend((!args.acme && !certificate.is_null()).then(|| reference(&certificate)));
        let stored = certificate["spec"]["issuerName"].as_str();
        let stored = stored.filter(|name| *name != "default").map(str::to_owned);
        args.issuer = args.issuer.take().or(stored);
    }
    args.single_writer |=
        own_spec(&backend)["singleWriter"].is_object() && !args.reset.contains(&Setting::SingleWriter);
    if args.addresses.is_empty() && !args.reset.contains(&Setting::Address) {
        args.addresses = strings(items(&own_spec(&gateway)["addresses"]).map(|address| &address["value"]));
    }
    fill_policy(&mut args, &policy);
    args.reset
        .retain(|setting| !setting.is_in_policy() || !policy.is_null());
    if args.check.is_none() {
        let stored_mode = serde_json::from_value(policy["spec"]["forwarding"]["mode"].clone()).ok();
        let stored_mode = stored_mode.filter(|_| !args.reset.contains(&Setting::Forwarding));
        args.check = Some(check(&args, &backend, args.forwarding.or(stored_mode), &hostnames));
    }
    args.complete()?;
    let endpoints = args.backend_endpoints();
    let dropped =
        items(&backend["spec"]["endpoints"]).filter(|stored| !endpoints.iter().any(|one| overlap(one, stored)));
    args.dropped = dropped.map(shown).collect();
    let wanted = args.routes();
    let is_obsolete = |route: &&Value| {
        wanted
            .iter()
            .all(|one| one["metadata"]["name"] != route["metadata"]["name"])
    };
    args.obsolete.extend(routes.iter().filter(is_obsolete).map(reference));
    Ok(args)
}

/// The stored routes of a service.
async fn routes(client: &Client, args: &ExposeArgs, gateway: &Value) -> Result<Vec<Value>, RequestError> {
    if gateway.is_null() {
        return Ok(Vec::new());
    }
    let (path, label) = (
        manifest::path(&args.route(args.protocol())),
        format!("{LABEL}={}", args.name),
    );
    let selectors = Selectors {
        labels: Some(&label),
        fields: None,
    };
    let collection = path.rsplit_once('/').map_or(&*path, |(collection, _)| collection);
    let mut routes = list(client, collection, selectors, DEFAULT_LIMIT).await?.items;
    routes.retain(|route| !own_spec(route).is_null());
    Ok(routes)
}

fn reference(object: &Value) -> Value {
    let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
    manifest::reference(version, kind, &object["metadata"])
}

/// Keeps the ports, the endpoints, the standbys and their weights.
fn fill_endpoints(args: &mut ExposeArgs, gateway: &Value, backend: &Value, routes: &[Value]) {
    if args.ports.is_empty() {
        // The listener of the first port has no number in its name.
        let is_own = |listener: &&Value| {
            let key = format!(r#"k:{{"name":{}}}"#, listener["name"]);
            own_sets(gateway)
                .iter()
                .any(|set| set["f:listeners"].get(&key).is_some())
        };
        let mut listeners = Vec::from_iter(items(&gateway["spec"]["listeners"]).filter(is_own));
        listeners.sort_by_key(|listener| listener["name"].as_str().is_some_and(|name| name.contains('-')));
        args.ports = listeners
            .iter()
            .filter_map(|listener| u16::try_from(listener["port"].as_u64()?).ok())
            .collect();
        args.ports.dedup();
    }
    let mut stored = Vec::from_iter(items(&backend["spec"]["endpoints"]).cloned());
    if routes.len() > 1 {
        stored = stored.into_iter().map(without_port).collect();
        stored.dedup();
    }
    let resets_weights = args.reset.contains(&Setting::Weight);
    for fields in stored
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .filter(|_| resets_weights)
    {
        fields.shift_remove("weight");
    }
    if args.endpoints.is_empty() {
        args.endpoints
            .extend(stored.iter().filter(|one| one["backup"] != true).cloned());
        args.endpoints
            .retain(|one| !args.standbys.iter().any(|standby| overlap(standby, one)));
    }
    if args.standbys.is_empty() && !args.reset.contains(&Setting::Standby) {
        let is_promoted = |stored: &Value| args.endpoints.iter().any(|given| overlap(given, stored));
        args.standbys.extend(
            stored
                .iter()
                .filter(|one| one["backup"] == true && !is_promoted(one))
                .cloned(),
        );
    }
    if own_spec(backend)["endpoints"].is_array() {
        for given in args.endpoints.iter_mut().chain(&mut args.standbys) {
            if let Some(weight) = stored
                .iter()
                .find(|one| overlap(one, given))
                .and_then(|one| one.get("weight"))
            {
                given["weight"] = weight.clone();
            }
        }
    }
}

/// Keeps the settings of the policy that this command manages.
fn fill_policy(args: &mut ExposeArgs, policy: &Value) {
    let (own, reset) = (own_spec(policy), args.reset.clone());
    let kept = |setting: Setting, pointer: &str| own.pointer(pointer).filter(|_| !reset.contains(&setting));
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let was_preserved = own["forwarding"]["preserveClientAddress"] == true;
    args.preserve_client_address |= was_preserved && !reset.contains(&Setting::PreserveClientAddress);
    // That flag would otherwise change a mode that another manager has set to Auto.
    let modes = if args.preserve_client_address || was_preserved {
        &policy["spec"]
    } else {
        &own
    };
    let mode = serde_json::from_value(modes["forwarding"]["mode"].clone()).ok();
    args.forwarding = args
        .forwarding
        .or(mode.filter(|_| !reset.contains(&Setting::Forwarding)));
    let had_affinity = kept(Setting::Affinity, "/affinity/type").is_some_and(|kind| kind == "ClientIP");
    let group = text(kept(Setting::AffinityGroup, "/affinity/clientIP/group").filter(|_| had_affinity));
    args.affinity |= had_affinity;
    args.affinity_group = args.affinity_group.take().or(group);
    let timeout = kept(
        Setting::IdleTimeout,
        if args.udp {
            "/udp/idleTimeout"
        } else {
            "/timeout/tcp/idleTimeout"
        },
    );
    args.idle_timeout = args.idle_timeout.take().or(text(timeout));
}

/// The health check if `--check` is omitted.
fn check(args: &ExposeArgs, backend: &Value, mode: Option<Forwarding>, stored_hostnames: &[String]) -> Check {
    let (default, mut stored) = (args.default_check(mode), own_spec(backend).get("healthCheck").cloned());
    // That field follows --close-on-down.
    if let Some(fields) = stored.as_mut().and_then(Value::as_object_mut) {
        fields.shift_remove("sessionsOnDown");
    }
    // The passive check that UDP has by default cannot work with DirectReturn.
    let is_passive = stored == Check::Passive.manifest(&[]);
    let is_impossible = default == Check::Off && is_passive;
    let path = stored
        .as_ref()
        .and_then(|stored| stored["active"]["http"]["path"].as_str());
    let https = path.map(|path| Check::Https(path.to_owned()));
    if backend.is_null() || args.reset.contains(&Setting::Check) || is_impossible {
        default
    } else if is_passive {
        Check::Passive
    } else if stored == Check::Tls.manifest(stored_hostnames) {
        // Its server name follows --sni.
        Check::Tls
    } else if let Some(https) = https.filter(|https| stored == https.manifest(stored_hostnames)) {
        https
    } else {
        stored.map_or(Check::Off, Check::Stored)
    }
}

/// The stored object if this command created it, or else null.
async fn find(client: &Client, args: &ExposeArgs, object: &Value) -> Result<Value, RequestError> {
    let stored = client.find(&manifest::path(object)).await?;
    Ok(stored.filter(|stored| args.owns(Some(stored))).unwrap_or_default())
}

/// The `FieldsV1` set of a manager.
fn fields_of<'a>(object: &'a Value, manager: &str) -> Option<&'a Value> {
    let entry = items(&object["metadata"]["managedFields"]).find(|entry| entry["manager"] == manager)?;
    entry.get("fieldsV1")
}

/// Whether `guideway apply` has written the whole object, with this command's label, as it does from an export.
fn is_exported(object: &Value) -> bool {
    fields_of(object, apply::MANAGER)
        .is_some_and(|set| set["f:metadata"]["f:labels"].get(format!("f:{LABEL}")).is_some())
}

/// The `FieldsV1` sets of the fields in `spec` that this command manages.
fn own_sets(object: &Value) -> Vec<&Value> {
    let managers = [Some(MANAGER), is_exported(object).then_some(apply::MANAGER)];
    managers
        .into_iter()
        .filter_map(|manager| fields_of(object, manager?)?.get("f:spec"))
        .collect()
}

/// The part of `spec` that this command manages.
fn own_spec(object: &Value) -> Value {
    let sets = own_sets(object);
    if sets.is_empty() {
        Value::Null
    } else {
        extract(&object["spec"], &sets)
    }
}

/// The fields of `value` that one of the `FieldsV1` sets lists. Lists are taken whole.
fn extract(value: &Value, sets: &[&Value]) -> Value {
    let Value::Object(fields) = value else {
        return value.clone();
    };
    let listed = fields.iter().filter_map(|(name, field)| {
        let inner = Vec::from_iter(sets.iter().filter_map(|set| set.get(format!("f:{name}"))));
        (!inner.is_empty()).then(|| (name.clone(), extract(field, &inner)))
    });
    Value::Object(listed.collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn strings<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}
