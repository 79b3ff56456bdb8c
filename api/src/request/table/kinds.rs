//! The columns of each kind: those of Kubernetes and the Gateway API, plus Guideway's additions.

use serde_json::Value;

use super::cells::{
    age, aggregate_condition, all, condition, items, name, plain, port, reference, short_list, socket, text, until,
};
use super::health::{HEALTH, UP};
use super::survival::{SURVIVAL_REASON, SURVIVES};
use super::{CellType, Column, addresses, live};
use crate::catalog::Resource;

/// A resource's columns. The default is name and age.
pub(super) fn columns(resource: &Resource) -> &'static [Column] {
    match (resource.group, resource.name) {
        ("", "Namespace") => NAMESPACE,
        ("", "Service") => SERVICE,
        ("", "Secret") => SECRET,
        ("", "ConfigMap") => CONFIG_MAP,
        ("", "Endpoints") => ENDPOINTS,
        ("", "ResourceQuota") => RESOURCE_QUOTA,
        ("guideway.dev", "ExposurePolicy") => EXPOSURE_POLICY,
        ("", "Event") => live::EVENT,
        ("discovery.k8s.io", "EndpointSlice") => ENDPOINT_SLICE,
        ("gateway.networking.k8s.io", "GatewayClass") => GATEWAY_CLASS,
        ("gateway.networking.k8s.io", "Gateway") => GATEWAY,
        ("gateway.networking.k8s.io", "ListenerSet") => LISTENER_SET,
        ("gateway.networking.k8s.io", "TLSRoute") => TLS_ROUTE,
        ("gateway.networking.k8s.io", "TCPRoute" | "UDPRoute") => ROUTE,
        ("gateway.networking.k8s.io", "ReferenceGrant") => REFERENCE_GRANT,
        ("gateway.networking.k8s.io", "BackendTLSPolicy") => BACKEND_TLS_POLICY,
        ("guideway.dev", "ApiToken") => API_TOKEN,
        ("guideway.dev", "ACMECertificate") => super::acme::CERTIFICATE,
        ("guideway.dev", "ACMEIssuer") => super::acme::ISSUER,
        ("guideway.dev", "Backend") => BACKEND,
        ("guideway.dev", "Ban") => BAN,
        ("guideway.dev", "AuditRecord") => live::AUDIT_RECORD,
        ("guideway.dev", "Drain") => live::DRAIN,
        ("guideway.dev", "EndpointHealth") => live::ENDPOINT_HEALTH,
        ("guideway.dev", "FloatingAddress") => addresses::FLOATING_ADDRESS,
        ("guideway.dev", "IPAddressPool") => addresses::POOL,
        ("guideway.dev", "KubernetesSource") => super::kubernetes::SOURCE,
        ("guideway.dev", "Node") => NODE,
        ("guideway.dev", "OIDCProvider") => OIDC_PROVIDER,
        ("guideway.dev", "Pin") => live::PIN,
        ("guideway.dev", "Rebalance") => super::rebalances::REBALANCE,
        ("guideway.dev", "Revision") => super::revisions::REVISION,
        ("guideway.dev", "RouteReview") => live::ROUTE_REVIEW,
        ("guideway.dev", "Session") => live::SESSION,
        ("guideway.dev", "SessionGroup") => live::SESSION_GROUP,
        ("guideway.dev", "ExposedService") => super::services::EXPOSED_SERVICE,
        ("guideway.dev", "Server") => super::services::SERVER,
        ("guideway.dev", "Problem") => super::services::PROBLEM,
        ("guideway.dev", "Pool") => live::POOL,
        ("guideway.dev", "TrafficStats") => super::traffic::TRAFFIC_STATS,
        ("guideway.dev", "Certificate") => super::certificates::CERTIFICATE,
        ("guideway.dev", "ClosedSession") => super::traffic::CLOSED_SESSION,
        ("guideway.dev", "ClientTrafficPolicy" | "BackendTrafficPolicy") => POLICY,
        _ => PLAIN,
    }
}

pub(super) const fn column(name: &'static str, description: &'static str, cell: fn(&Value) -> Value) -> Column {
    Column {
        name,
        kind: CellType::Text,
        description,
        wide: false,
        cell,
    }
}

const fn number(name: &'static str, description: &'static str, cell: fn(&Value) -> Value) -> Column {
    Column {
        kind: CellType::Number,
        ..column(name, description, cell)
    }
}

pub(super) const fn wide(name: &'static str, description: &'static str, cell: fn(&Value) -> Value) -> Column {
    Column {
        wide: true,
        ..column(name, description, cell)
    }
}

pub(super) const NAME: Column = Column {
    kind: CellType::Name,
    ..column("Name", "Name of the object, unique in its kind and namespace.", name)
};
pub(super) const AGE: Column = column("Age", "Time since the object was created.", age);
const ACCEPTED: Column = column("Accepted", "Whether it is valid and in use.", |object| {
    condition(object, "/status/conditions", "Accepted")
});
const PROGRAMMED: Column = column(
    "Programmed",
    "Whether the listeners are bound on every live node.",
    |object| condition(object, "/status/conditions", "Programmed"),
);
const PARENTS: Column = column("Parents", "Parents that the route references.", |object| {
    short_list(items(object, "/spec/parentRefs").map(|parent| reference(parent, "Gateway")))
});
const ROUTE_ACCEPTED: Column = column("Accepted", "Whether every parent accepts the route.", |object| {
    aggregate_condition(object, "/status/parents", "Accepted")
});
const RESOLVED: Column = wide(
    "Resolved",
    "Whether every backendRef is resolved and permitted.",
    |object| aggregate_condition(object, "/status/parents", "ResolvedRefs"),
);
const BACKENDS: Column = wide("Backends", "Backends of the route.", |object| {
    let rules = items(object, "/spec/rules");
    short_list(rules.flat_map(|rule| items(rule, "/backendRefs").map(|backend| reference(backend, "Service"))))
});
const HOSTNAMES: Column = column("Hostnames", "SNI hostnames that the route matches.", |object| {
    short_list(items(object, "/spec/hostnames").map(plain))
});
const LISTENERS: Column = wide("Listeners", "Names, ports and protocols.", |object| {
    let listeners = items(object, "/spec/listeners");
    short_list(listeners.map(|listener| format!("{}:{}", plain(&listener["name"]), port(listener))))
});
const ATTACHED: Column = wide("Routes", "Attached routes per listener.", |object| {
    let listeners = items(object, "/status/listeners");
    short_list(listeners.map(|listener| format!("{}:{}", plain(&listener["name"]), plain(&listener["attachedRoutes"]))))
});
const DATA: Column = number("Data", "Number of entries.", |object| {
    let entries = |field: &str| object[field].as_object().map_or(0, serde_json::Map::len);
    Value::from(entries("data") + entries("binaryData"))
});
const TARGETS: Column = column("Targets", "Targets of the policy.", |object| {
    short_list(items(object, "/spec/targetRefs").map(|target| reference(target, "")))
});
const POLICY_ACCEPTED: Column = column(
    "Accepted",
    "Whether the policy is accepted for every target.",
    |object| aggregate_condition(object, "/status/ancestors", "Accepted"),
);

static PLAIN: &[Column] = &[NAME, AGE];

static NAMESPACE: &[Column] = &[
    NAME,
    column("Status", "Phase of the namespace.", |object| {
        text(object, "/status/phase")
    }),
    AGE,
];

static SERVICE: &[Column] = &[
    NAME,
    column("Type", "How the Service is exposed.", |object| {
        text(object, "/spec/type")
    }),
    column(
        "Cluster-IP",
        "Copied from the manifest; no cluster IP is allocated.",
        |object| {
            let address = text(object, "/spec/clusterIP");
            if address == "" { Value::from("<none>") } else { address }
        },
    ),
    column("External-IP", "The addresses of the load balancer.", |object| {
        let ingress = items(object, "/status/loadBalancer/ingress");
        let ingress = ingress.map(|entry| plain(entry.get("ip").unwrap_or(&entry["hostname"])));
        let mut addresses: Vec<String> = ingress.collect();
        let external = items(object, "/spec/externalIPs").map(plain);
        addresses.extend(
            external
                .filter(|address| !addresses.contains(address))
                .collect::<Vec<_>>(),
        );
        if addresses.is_empty() && object["spec"]["type"] == "LoadBalancer" {
            return Value::from("<pending>");
        }
        all(addresses.into_iter())
    }),
    column("Port(s)", "Ports that routes can reference.", |object| {
        all(items(object, "/spec/ports").map(port))
    }),
    AGE,
    wide(
        "Selector",
        "Stored but not used; EndpointSlices define the endpoints.",
        |object| {
            let selector = object["spec"]["selector"].as_object().into_iter().flatten();
            all(selector.map(|(key, value)| format!("{key}={}", plain(value))))
        },
    ),
];

static SECRET: &[Column] = &[
    NAME,
    column("Type", "Type of the Secret.", |object| text(object, "/type")),
    DATA,
    AGE,
];

static CONFIG_MAP: &[Column] = &[NAME, DATA, AGE];

static ENDPOINT_SLICE: &[Column] = &[
    NAME,
    column("AddressType", "Address type of the endpoints.", |object| {
        text(object, "/addressType")
    }),
    column("Ports", "Ports of each endpoint.", |object| {
        short_list(items(object, "/ports").map(|port| plain(&port["port"])))
    }),
    column("Endpoints", "Addresses of the endpoints.", |object| {
        let endpoints = items(object, "/endpoints");
        short_list(endpoints.flat_map(|endpoint| items(endpoint, "/addresses").map(plain)))
    }),
    AGE,
];

static ENDPOINTS: &[Column] = &[
    NAME,
    column("Endpoints", "Ready addresses, with their ports.", |object| {
        short_list(items(object, "/subsets").flat_map(|subset| {
            let addresses = items(subset, "/addresses");
            addresses.flat_map(|address| items(subset, "/ports").map(|port| socket(&address["ip"], &port["port"])))
        }))
    }),
    AGE,
];

static RESOURCE_QUOTA: &[Column] = &[
    NAME,
    column("Used", "Usage of each limit.", |object| {
        let (hard, used) = (object["status"]["hard"].as_object(), &object["status"]["used"]);
        all(hard.into_iter().flatten().map(|(name, limit)| match &used[name] {
            Value::Null => format!("{name}:-/{}", plain(limit)),
            used => format!("{name}:{}/{}", plain(used), plain(limit)),
        }))
    }),
    AGE,
];

static EXPOSURE_POLICY: &[Column] = &[
    NAME,
    column("Ports", "Ports that may be used.", |object| {
        allowed(object, "/spec/ports")
    }),
    column("Addresses", "Addresses that may be used.", |object| {
        allowed(object, "/spec/addresses")
    }),
    column("Hostnames", "Hostnames that may be used.", |object| {
        allowed(object, "/spec/hostnames")
    }),
    AGE,
];

fn allowed(object: &Value, pointer: &str) -> Value {
    object
        .pointer(pointer)
        .map_or(Value::from("<any>"), |_| short_list(items(object, pointer).map(plain)))
}

static GATEWAY_CLASS: &[Column] = &[
    NAME,
    column(
        "Controller",
        "Controller that manages Gateways of this class.",
        |object| text(object, "/spec/controllerName"),
    ),
    ACCEPTED,
    AGE,
    wide("Description", "Description of the class.", |object| {
        text(object, "/spec/description")
    }),
];

static GATEWAY: &[Column] = &[
    NAME,
    column("Class", "Name of the GatewayClass.", |object| {
        text(object, "/spec/gatewayClassName")
    }),
    column("Address", "Addresses in use.", |object| {
        let addresses: Vec<String> = items(object, "/status/addresses")
            .map(|entry| plain(&entry["value"]))
            .collect();
        Value::from(addresses.join(","))
    }),
    PROGRAMMED,
    AGE,
    LISTENERS,
    ATTACHED,
    HEALTH,
    UP,
];

static LISTENER_SET: &[Column] = &[
    NAME,
    column("Parent", "The parent Gateway of the listeners.", |object| {
        Value::from(reference(&object["spec"]["parentRef"], "Gateway"))
    }),
    ACCEPTED,
    PROGRAMMED,
    AGE,
    LISTENERS,
    ATTACHED,
    HEALTH,
    UP,
];

static ROUTE: &[Column] = &[
    NAME,
    PARENTS,
    ROUTE_ACCEPTED,
    AGE,
    BACKENDS,
    RESOLVED,
    HEALTH,
    UP,
    SURVIVES,
    SURVIVAL_REASON,
];

static TLS_ROUTE: &[Column] = &[
    NAME,
    HOSTNAMES,
    PARENTS,
    ROUTE_ACCEPTED,
    AGE,
    BACKENDS,
    RESOLVED,
    HEALTH,
    UP,
    SURVIVES,
    SURVIVAL_REASON,
];

static REFERENCE_GRANT: &[Column] = &[
    NAME,
    column("From", "Kinds and namespaces that may make references.", |object| {
        let from = items(object, "/spec/from");
        short_list(from.map(|entry| format!("{}/{}", plain(&entry["namespace"]), plain(&entry["kind"]))))
    }),
    column("To", "Objects that may be referenced.", |object| {
        short_list(items(object, "/spec/to").map(|entry| reference(entry, "")))
    }),
    AGE,
];

static BACKEND_TLS_POLICY: &[Column] = &[
    NAME,
    TARGETS,
    column(
        "Hostname",
        "Hostname that the backend's certificate must match.",
        |object| text(object, "/spec/validation/hostname"),
    ),
    POLICY_ACCEPTED,
    AGE,
];

static API_TOKEN: &[Column] = &[
    NAME,
    column("User", "User that the token authenticates as.", |object| {
        text(object, "/spec/user")
    }),
    column("Expires", "Remaining validity of the token.", |object| {
        until(object, "/spec/expirationTimestamp", "expired", "")
    }),
    AGE,
    wide("Groups", "Groups of the token's user.", |object| {
        all(items(object, "/spec/groups").map(plain))
    }),
];

static OIDC_PROVIDER: &[Column] = &[
    NAME,
    column("Issuer", "URL of the provider.", |object| {
        text(object, "/spec/issuerURL")
    }),
    column("Client", "The dashboard's client ID.", |object| {
        text(object, "/spec/clientID")
    }),
    AGE,
];

static BAN: &[Column] = &[
    NAME,
    column("CIDRs", "Banned addresses and CIDRs.", |object| {
        short_list(items(object, "/spec/cidrs").map(plain))
    }),
    column("Gateways", "Gateways that refuse them.", |object| {
        let Some(gateways) = object["spec"]["gateways"].as_array() else {
            return Value::from("*");
        };
        let qualified = |gateway: &Value| format!("{}/{}", plain(&gateway["namespace"]), plain(&gateway["name"]));
        short_list(gateways.iter().map(qualified))
    }),
    column("Expires", "Remaining duration of the Ban.", |object| {
        until(object, "/spec/until", "expired", "never")
    }),
    AGE,
    wide("Close Sessions", "Whether open sessions are closed.", |object| {
        Value::from((object["spec"]["closeSessions"] == true).to_string())
    }),
];

static POLICY: &[Column] = &[NAME, TARGETS, POLICY_ACCEPTED, AGE];

static BACKEND: &[Column] = &[
    NAME,
    column("Endpoints", "Endpoints of the Backend.", |object| {
        let endpoints = items(object, "/spec/endpoints");
        short_list(
            endpoints.map(|endpoint| socket(endpoint.get("ip").unwrap_or(&endpoint["hostname"]), &endpoint["port"])),
        )
    }),
    ACCEPTED,
    AGE,
    wide("Resolved", "Whether every DNS name resolves.", |object| {
        condition(object, "/status/conditions", "ResolvedRefs")
    }),
    HEALTH,
    UP,
    wide("Writer", "With singleWriter, the writer or else the phase.", |object| {
        let writer = &object["status"]["writer"];
        writer.get("endpoint").unwrap_or(&writer["phase"]).clone()
    }),
];

static NODE: &[Column] = &[
    NAME,
    column("Status", "Whether the cluster considers the node live.", |object| {
        let ready = condition(object, "/status/conditions", "Ready");
        Value::from(match ready.as_str() {
            Some("True") => "Ready",
            Some("False") => "NotReady",
            _ => "Unknown",
        })
    }),
    column("Role", "Raft role of the node.", |object| {
        match object["status"]["witness"] == true && object["status"]["role"] == "follower" {
            true => Value::from("witness"),
            false => text(object, "/status/role"),
        }
    }),
    AGE,
    column("Version", "Version of the binary.", |object| {
        text(object, "/status/version")
    }),
    wide(
        "Data-Address",
        "Bind address of listeners whose Gateway specifies none.",
        |object| text(object, "/status/dataAddress"),
    ),
    wide("Sources", "Source addresses of connections to endpoints.", |object| {
        all(items(object, "/status/sourceAddresses").map(plain))
    }),
    wide("API", "URL of the node's API.", |object| text(object, "/status/apiURL")),
    wide("Sessions", "Active sessions.", |object| {
        text(object, "/status/sessions")
    }),
    column("Drain", "Phase of the Drain of this node, if there is one.", |object| {
        text(object, "/status/drain/phase")
    }),
];
