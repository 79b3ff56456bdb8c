//! The ClusterRoles that every cluster has: `cluster-admin`, `admin`, `edit`, `view` and `operator`.

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::resource::PolicyRule;

/// The names of the built-in roles, most privileged first.
pub const BUILT_IN_ROLES: [&str; 5] = ["cluster-admin", "admin", "edit", "view", "operator"];

/// One more built-in role, from `level::MONITORING` on. It reads `/metrics` and nothing else.
pub(crate) const MONITORING_ROLE: &str = "system:monitoring";

/// One more built-in role, from level 10 on: an operator who may also change routes and Backends.
pub(crate) const MAINTAINER_ROLE: &str = "maintainer";

/// The built-in roles that later levels added, with those levels. A user may have created a ClusterRole of such a name earlier, so only
/// the uid tells whether it is built in.
pub const ADDED_ROLES: [(&str, u32); 2] = [
    (MONITORING_ROLE, level::MONITORING),
    (MAINTAINER_ROLE, level::MAINTAINER),
];

const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];
const OWN_GROUP: &str = "guideway.dev";

/// The rules of a role in [`BUILT_IN_ROLES`] at a cluster level; empty for other names. Resources of higher levels are
/// omitted, because the rules are replicated and all nodes must produce the same ones.
///
/// - `cluster-admin`: everything.
/// - `admin`, for one namespace: what `edit` allows, its Roles and RoleBindings, rebalances, switchovers and closing sessions.
/// - `edit`, for one namespace: its configuration, including Secrets, and draining its servers.
/// - `view`: reads configuration (except Secrets), sessions, pins, nodes, endpoint health and metrics.
/// - `operator`: what `view` allows, drains, bans, rebalances, switchovers, moving floating addresses and closing sessions; no configuration.
/// - `maintainer`: what `operator` allows, and changing existing routes and Backends, which hold the weights.
#[expect(clippy::too_many_lines, reason = "a table of rules per role")]
pub(crate) fn rules_of(name: &str, level: u32) -> Vec<PolicyRule> {
    match name {
        "cluster-admin" => vec![
            rule(&["*"], &["*"], &["*"]),
            PolicyRule {
                verbs: strings(&["*"]),
                non_resource_urls: strings(&["*"]),
                ..PolicyRule::default()
            },
        ],
        "admin" => {
            let mut rules = rules_of("edit", level);
            rules.push(rule(WRITE, &["rbac.authorization.k8s.io"], &["roles", "rolebindings"]));
            rules.push(rule(&["delete", "deletecollection"], &[OWN_GROUP], &["sessions"]));
            if level >= level::REBALANCES {
                rules.push(rule(WRITE, &[OWN_GROUP], &["rebalances"]));
            }
            if level >= level::SINGLE_WRITER {
                rules.push(rule(&["create"], &[OWN_GROUP], &["switchovers"]));
            }
            rules
        }
        "edit" => {
            let mut rules = by_group(WRITE, level, |kind| is_configuration(kind) && kind.info().namespaced);
            rules.extend(rules_of("view", level));
            rules.extend(server_drains(level));
            rules.extend(exposed_services(WRITE, level));
            rules
        }
        "view" => {
            let mut rules = by_group(READ, level, is_viewed);
            rules.push(rule(READ, &[""], &["namespaces"]));
            rules.push(rule(READ, &[OWN_GROUP], &["drains"]));
            rules.push(rule(&["get", "list"], &[OWN_GROUP], &["nodes", "pins"]));
            rules.push(rule(READ, &[OWN_GROUP], &["sessions"]));
            rules.push(rule(&["get", "list"], &[""], &["events"]));
            rules.push(rule(&["create"], &[OWN_GROUP], &["routereviews"]));
            rules.push(rule(&["watch"], &[""], &["events"]));
            rules.push(rule(&["watch"], &[OWN_GROUP], &["nodes"]));
            rules.push(rule(READ, &[OWN_GROUP], &["endpointhealths", "pools"]));
            rules.push(rule(&["list", "watch"], &[OWN_GROUP], &["sessiongroups"]));
            rules.push(rule(&["create"], &[OWN_GROUP], &["poolreviews"]));
            if level >= level::FLOATING_ADDRESSES {
                rules.push(rule(READ, &[OWN_GROUP], &["ipaddresspools", "floatingaddresses"]));
            }
            if level >= level::MONITORING {
                rules.push(rule(
                    &["get", "list"],
                    &[OWN_GROUP],
                    &["certificates", "closedsessions", "trafficstats"],
                ));
            }
            if level >= level::KUBERNETES_SOURCES {
                rules.push(rule(READ, &[OWN_GROUP], &["kubernetessources"]));
            }
            if level >= level::TENANCY {
                rules.push(rule(READ, &[""], &["resourcequotas"]));
                rules.push(rule(READ, &[OWN_GROUP], &["exposurepolicies"]));
            }
            if level >= level::ACME {
                rules.push(rule(READ, &[OWN_GROUP], &["acmeissuers"]));
            }
            if level >= level::BANS {
                rules.push(rule(READ, &[OWN_GROUP], &["bans"]));
            }
            if level >= level::REBALANCES {
                rules.push(rule(READ, &[OWN_GROUP], &["rebalances"]));
            }
            rules.extend(exposed_services(READ, level));
            rules.push(PolicyRule {
                verbs: strings(&["get"]),
                non_resource_urls: strings(&["/metrics"]),
                ..PolicyRule::default()
            });
            rules
        }
        MONITORING_ROLE if level >= level::MONITORING => vec![PolicyRule {
            verbs: strings(&["get"]),
            non_resource_urls: strings(&["/metrics"]),
            ..PolicyRule::default()
        }],
        "operator" => {
            let mut rules = rules_of("view", level);
            rules.push(rule(WRITE, &[OWN_GROUP], &["drains"]));
            rules.extend(server_drains(level));
            if level >= level::FLOATING_ADDRESSES {
                rules.push(rule(&["patch", "update"], &[OWN_GROUP], &["floatingaddresses"]));
            }
            if level >= level::BANS {
                rules.push(rule(WRITE, &[OWN_GROUP], &["bans"]));
            }
            rules.push(rule(&["delete", "deletecollection"], &[OWN_GROUP], &["sessions"]));
            if level >= level::REBALANCES {
                rules.push(rule(WRITE, &[OWN_GROUP], &["rebalances"]));
            }
            if level >= level::SINGLE_WRITER {
                rules.push(rule(&["create"], &[OWN_GROUP], &["switchovers"]));
            }
            rules
        }
        MAINTAINER_ROLE if level >= level::MAINTAINER => {
            let has_weights = |kind| matches!(kind, Kind::TcpRoute | Kind::UdpRoute | Kind::TlsRoute | Kind::Backend);
            let mut rules = rules_of("operator", level);
            rules.extend(by_group(&["patch", "update"], level, has_weights));
            rules
        }
        _ => Vec::new(),
    }
}

fn server_drains(level: u32) -> Option<PolicyRule> {
    (level >= level::SERVERS).then(|| rule(&["delete", "update"], &[OWN_GROUP], &["servers/drain"]))
}

/// The permissions on the parts grant the same, but a user can pass on only the rules that their roles have.
fn exposed_services(verbs: &[&str], level: u32) -> Option<PolicyRule> {
    (level >= level::READ_ONLY_PARTS).then(|| rule(verbs, &[OWN_GROUP], &["exposedservices"]))
}

/// Whether the role `view` can read this kind as configuration. Events must not reveal anything about other kinds.
pub fn is_viewed(kind: Kind) -> bool {
    (is_configuration(kind) && kind != Kind::Secret) || kind == Kind::ExposedService
}

/// Whether a kind configures traffic. The match is exhaustive, so that a new kind cannot be forgotten. ExposedServices have
/// rules of their own.
fn is_configuration(kind: Kind) -> bool {
    match kind {
        Kind::Service
        | Kind::Secret
        | Kind::ConfigMap
        | Kind::EndpointSlice
        | Kind::Endpoints
        | Kind::GatewayClass
        | Kind::Gateway
        | Kind::ListenerSet
        | Kind::TcpRoute
        | Kind::UdpRoute
        | Kind::TlsRoute
        | Kind::ReferenceGrant
        | Kind::BackendTlsPolicy
        | Kind::AcmeCertificate
        | Kind::Backend
        | Kind::ClientTrafficPolicy
        | Kind::BackendTrafficPolicy => true,
        Kind::Namespace
        | Kind::AcmeIssuer
        | Kind::Drain
        | Kind::Role
        | Kind::ClusterRole
        | Kind::RoleBinding
        | Kind::ClusterRoleBinding
        | Kind::ApiToken
        | Kind::OidcProvider
        | Kind::IpAddressPool
        | Kind::KubernetesSource
        | Kind::ResourceQuota
        | Kind::ExposurePolicy
        | Kind::Ban
        | Kind::Rebalance
        | Kind::ExposedService
        | Kind::FloatingAddress => false,
    }
}

/// One rule per API group, covering the kinds that pass the filter.
fn by_group(verbs: &[&str], level: u32, wanted: impl Fn(Kind) -> bool) -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = Vec::new();
    for info in Kind::all()
        .filter(|kind| kind.level() <= level.max(level::OLDEST) && wanted(*kind))
        .map(Kind::info)
    {
        match rules.iter_mut().find(|rule| rule.api_groups == [info.group]) {
            Some(rule) => rule.resources.push(info.plural.to_owned()),
            None => rules.push(rule(verbs, &[info.group], &[info.plural])),
        }
    }
    rules
}

fn rule(verbs: &[&str], groups: &[&str], resources: &[&str]) -> PolicyRule {
    PolicyRule {
        verbs: strings(verbs),
        api_groups: strings(groups),
        resources: strings(resources),
        ..PolicyRule::default()
    }
}

fn strings(values: &[&str]) -> Vec<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}
