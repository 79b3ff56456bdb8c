//! Takes the flags that an update omits from the stored objects.
//!
//! Server-side apply removes the fields that their manager omits, so this command's fields are sent again. Those of other
//! managers stay without that.

use guideway_client::{Client, RequestError};
use guideway_model::resource::Listener;
use serde_json::Value;

use super::check::Check;
use super::{ExposeArgs, Forwarding, MANAGER, Setting};
use crate::manifest::{self, Protocol};

pub(super) async fn fill_omitted(client: &Client, mut args: ExposeArgs) -> Result<ExposeArgs, RequestError> {
    let backend = find(client, &args, &args.backend()).await?;
    let gateway = find(client, &args, &args.gateway()).await?;
    let policy = find(client, &args, &args.policy()).await?;
    let tls_route = find(client, &args, &args.route(Protocol::Tls)).await?;
    let hostnames = strings(items(&tls_route["spec"]["hostnames"]));
    if args.protocol() == Protocol::Tcp {
        args.udp = !find(client, &args, &args.route(Protocol::Udp)).await?.is_null();
        args.sni.clone_from(&hostnames);
    }
    let had_quic = items(&own_spec(&gateway)["listeners"])
        .any(|listener| listener["protocol"] == Listener::QUIC && listener["name"] == "quic-1");
    args.quic |= had_quic && !args.reset.contains(&Setting::Quic);
    let was_terminated = items(&own_spec(&gateway)["listeners"]).any(|listener| listener["tls"]["mode"] == "Terminate");
    if was_terminated && !args.udp {
        let certificate = find(client, &args, &args.certificate()).await?;
        args.acme |= !args.reset.contains(&Setting::Acme);
        args.drops_certificate = !args.acme && !certificate.is_null();
        let stored = certificate["spec"]["issuerName"].as_str();
        let stored = stored.filter(|name| *name != "default").map(str::to_owned);
        args.issuer = args.issuer.take().or(stored);
    }
    if args.standbys.is_empty() && !args.reset.contains(&Setting::Standby) {
        let is_promoted = |stored: &Value| args.endpoints.iter().any(|given| is_same_endpoint(given, stored));
        let standbys = items(&backend["spec"]["endpoints"]).filter(|one| one["backup"] == true && !is_promoted(one));
        args.standbys = standbys.cloned().collect();
    }
    args.single_writer |=
        own_spec(&backend)["singleWriter"].is_object() && !args.reset.contains(&Setting::SingleWriter);
    if args.addresses.is_empty() && !args.reset.contains(&Setting::Address) {
        args.addresses = strings(items(&own_spec(&gateway)["addresses"]).map(|address| &address["value"]));
    }
    fill_forwarding(&mut args, &policy);
    // Without a mode the policy is not applied, and so stays as it is.
    args.reset
        .retain(|setting| *setting != Setting::Forwarding || !policy.is_null());
    if args.check.is_none() {
        let stored_mode = serde_json::from_value(policy["spec"]["forwarding"]["mode"].clone()).ok();
        let stored_mode = stored_mode.filter(|_| !args.reset.contains(&Setting::Forwarding));
        args.check = Some(check(&args, &backend, args.forwarding.or(stored_mode), &hostnames));
    }
    Ok(args)
}

/// Keeps `--preserve-client-address`, and the stored mode wherever that flag makes the command apply the policy.
fn fill_forwarding(args: &mut ExposeArgs, policy: &Value) {
    let was_preserved = own_spec(policy)["forwarding"]["preserveClientAddress"] == true;
    args.preserve_client_address |= was_preserved && !args.reset.contains(&Setting::PreserveClientAddress);
    let stored_mode = serde_json::from_value(policy["spec"]["forwarding"]["mode"].clone()).ok();
    let stored_mode = stored_mode.filter(|_| !args.reset.contains(&Setting::Forwarding));
    if args.preserve_client_address || was_preserved {
        args.forwarding = args.forwarding.or(stored_mode);
    }
}

/// The health check if `--check` is omitted.
fn check(args: &ExposeArgs, backend: &Value, mode: Option<Forwarding>, stored_hostnames: &[String]) -> Check {
    let (default, stored) = (args.default_check(mode), own_spec(backend).get("healthCheck").cloned());
    // The passive check that UDP has by default cannot work with DirectReturn.
    let is_impossible = default == Check::Off && stored == Check::Passive.manifest(&[]);
    let path = stored
        .as_ref()
        .and_then(|stored| stored["active"]["http"]["path"].as_str());
    let https = path.map(|path| Check::Https(path.to_owned()));
    if backend.is_null() || args.reset.contains(&Setting::Check) || is_impossible {
        default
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

/// The part of `spec` that this command manages.
fn own_spec(object: &Value) -> Value {
    let own = items(&object["metadata"]["managedFields"]).find(|entry| entry["manager"] == MANAGER);
    own.map(|entry| extract(&object["spec"], &entry["fieldsV1"]["f:spec"]))
        .unwrap_or_default()
}

/// The fields of `value` that a `FieldsV1` set lists. Lists are taken whole.
fn extract(value: &Value, set: &Value) -> Value {
    let Value::Object(fields) = value else {
        return value.clone();
    };
    let listed = fields
        .iter()
        .filter_map(|(name, field)| Some((name.clone(), extract(field, set.get(format!("f:{name}"))?))));
    Value::Object(listed.collect())
}

fn is_same_endpoint(one: &Value, other: &Value) -> bool {
    ["ip", "hostname", "port"]
        .into_iter()
        .all(|field| one[field] == other[field])
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn strings<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}
