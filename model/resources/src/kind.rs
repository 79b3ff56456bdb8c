//! The kinds that are stored and replicated, and how the API names them.

use serde::{Deserialize, Serialize};

use crate::level;

/// The table of stored kinds. It calls the macro in the brackets with the other tokens, followed by the rows.
///
/// A row begins with the name of the kind's Rust type. Its columns are the name, the plural, the singular, the short names, the group
/// and version, the older versions, the scope, whether `/status` exists, and the cluster level. Add new kinds at the end, because
/// snapshots follow this order.
macro_rules! with_kinds {
    ([$($callback:tt)*] $($arguments:tt)*) => {
        $($callback)*! { $($arguments)*
            Namespace("Namespace", "namespaces", "namespace", ["ns"], CORE, [], CLUSTER, STATUS, OLDEST)
            Service("Service", "services", "service", ["svc"], CORE, [], NAMESPACED, STATUS, OLDEST)
            Secret("Secret", "secrets", "secret", [], CORE, [], NAMESPACED, NO_STATUS, OLDEST)
            ConfigMap("ConfigMap", "configmaps", "configmap", ["cm"], CORE, [], NAMESPACED, NO_STATUS, OLDEST)
            EndpointSlice("EndpointSlice", "endpointslices", "endpointslice", [], DISCOVERY, [], NAMESPACED, NO_STATUS, OLDEST)
            GatewayClass("GatewayClass", "gatewayclasses", "gatewayclass", ["gc"], GATEWAY, ["v1beta1"], CLUSTER, STATUS, OLDEST)
            Gateway("Gateway", "gateways", "gateway", ["gtw"], GATEWAY, ["v1beta1"], NAMESPACED, STATUS, OLDEST)
            ListenerSet("ListenerSet", "listenersets", "listenerset", ["lset"], GATEWAY, [], NAMESPACED, STATUS, OLDEST)
            TcpRoute("TCPRoute", "tcproutes", "tcproute", [], GATEWAY, ["v1alpha2"], NAMESPACED, STATUS, OLDEST)
            UdpRoute("UDPRoute", "udproutes", "udproute", [], GATEWAY, ["v1alpha2"], NAMESPACED, STATUS, OLDEST)
            TlsRoute("TLSRoute", "tlsroutes", "tlsroute", [], GATEWAY, ["v1alpha3", "v1alpha2"], NAMESPACED, STATUS, OLDEST)
            ReferenceGrant("ReferenceGrant", "referencegrants", "referencegrant", ["refgrant"], GATEWAY, ["v1beta1"], NAMESPACED, NO_STATUS, OLDEST)
            BackendTlsPolicy("BackendTLSPolicy", "backendtlspolicies", "backendtlspolicy", ["btlspolicy"], GATEWAY, ["v1alpha3"], NAMESPACED, STATUS, OLDEST)
            Backend("Backend", "backends", "backend", [], GUIDEWAY, [], NAMESPACED, STATUS, OLDEST)
            ClientTrafficPolicy("ClientTrafficPolicy", "clienttrafficpolicies", "clienttrafficpolicy", ["ctp"], GUIDEWAY, [], NAMESPACED, STATUS, OLDEST)
            BackendTrafficPolicy("BackendTrafficPolicy", "backendtrafficpolicies", "backendtrafficpolicy", ["btp"], GUIDEWAY, [], NAMESPACED, STATUS, OLDEST)
            Drain("Drain", "drains", "drain", [], GUIDEWAY, [], CLUSTER, STATUS, OLDEST)
            Role("Role", "roles", "role", [], RBAC, [], NAMESPACED, NO_STATUS, OLDEST)
            ClusterRole("ClusterRole", "clusterroles", "clusterrole", [], RBAC, [], CLUSTER, NO_STATUS, OLDEST)
            RoleBinding("RoleBinding", "rolebindings", "rolebinding", [], RBAC, [], NAMESPACED, NO_STATUS, OLDEST)
            ClusterRoleBinding("ClusterRoleBinding", "clusterrolebindings", "clusterrolebinding", [], RBAC, [], CLUSTER, NO_STATUS, OLDEST)
            ApiToken("ApiToken", "apitokens", "apitoken", [], GUIDEWAY, [], CLUSTER, NO_STATUS, OLDEST)
            IpAddressPool("IPAddressPool", "ipaddresspools", "ipaddresspool", ["ippool"], GUIDEWAY, [], CLUSTER, NO_STATUS, FLOATING_ADDRESSES)
            FloatingAddress("FloatingAddress", "floatingaddresses", "floatingaddress", ["vip"], GUIDEWAY, [], CLUSTER, NO_STATUS, FLOATING_ADDRESSES)
            Endpoints("Endpoints", "endpoints", "endpoints", ["ep"], CORE, [], NAMESPACED, NO_STATUS, ENFORCED_SETTINGS)
            ResourceQuota("ResourceQuota", "resourcequotas", "resourcequota", ["quota"], CORE, [], NAMESPACED, STATUS, TENANCY)
            ExposurePolicy("ExposurePolicy", "exposurepolicies", "exposurepolicy", [], GUIDEWAY, [], NAMESPACED, NO_STATUS, TENANCY)
            KubernetesSource("KubernetesSource", "kubernetessources", "kubernetessource", [], GUIDEWAY, [], CLUSTER, NO_STATUS, KUBERNETES_SOURCES)
            Ban("Ban", "bans", "ban", [], GUIDEWAY, [], CLUSTER, NO_STATUS, BANS)
            Rebalance("Rebalance", "rebalances", "rebalance", [], GUIDEWAY, [], NAMESPACED, NO_STATUS, REBALANCES)
            OidcProvider("OIDCProvider", "oidcproviders", "oidcprovider", [], GUIDEWAY, [], CLUSTER, NO_STATUS, SINGLE_SIGN_ON)
            AcmeIssuer("ACMEIssuer", "acmeissuers", "acmeissuer", [], GUIDEWAY, [], CLUSTER, NO_STATUS, ACME)
            AcmeCertificate("ACMECertificate", "acmecertificates", "acmecertificate", [], GUIDEWAY, [], NAMESPACED, NO_STATUS, ACME)
            ExposedService("ExposedService", "exposedservices", "exposedservice", ["exposed"], GUIDEWAY, [], NAMESPACED, NO_STATUS, STORED_SERVICES)
        }
    };
}
pub(crate) use with_kinds;

const CORE: (&str, &str) = ("", "v1");
const DISCOVERY: (&str, &str) = ("discovery.k8s.io", "v1");
const GATEWAY: (&str, &str) = ("gateway.networking.k8s.io", "v1");
const GUIDEWAY: (&str, &str) = ("guideway.dev", "v1alpha1");
const RBAC: (&str, &str) = ("rbac.authorization.k8s.io", "v1");
const NAMESPACED: bool = true;
const CLUSTER: bool = false;
const STATUS: bool = true;
const NO_STATUS: bool = false;

macro_rules! define_kinds {
    ($($kind:ident(
        $name:literal, $plural:literal, $singular:literal, $short_names:expr, $api:ident, $older:expr, $scope:ident, $status:ident,
        $level:ident
    ))*) => {
        /// A stored kind. `Ord` is the order of lists that mix kinds and of the state's map.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Kind {
            $(
                #[doc = concat!("`", $name, "`")]
                #[serde(rename = $name)]
                $kind,
            )*
        }

        const KINDS: &[KindInfo] = &[$(KindInfo {
            kind: Kind::$kind,
            group: $api.0,
            version: $api.1,
            accepted_versions: &$older,
            name: $name,
            plural: $plural,
            singular: $singular,
            short_names: &$short_names,
            namespaced: $scope,
            has_status: $status,
        }),*];

        const LEVELS: &[u32] = &[$(level::$level),*];
    };
}
with_kinds!([define_kinds]);

/// How the API names a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KindInfo {
    /// The stored kind this row describes.
    pub kind: Kind,
    /// API group; empty for the core group.
    pub group: &'static str,
    /// Version that is stored and emitted.
    pub version: &'static str,
    /// Older versions that are accepted and served by relabelling.
    pub accepted_versions: &'static [&'static str],
    /// `kind` in manifests.
    pub name: &'static str,
    /// Resource name in paths.
    pub plural: &'static str,
    /// Lower-case singular, as kubectl takes it.
    pub singular: &'static str,
    /// kubectl's short names.
    pub short_names: &'static [&'static str],
    /// False for cluster-scoped kinds.
    pub namespaced: bool,
    /// True where PUT and PATCH on `/status` exist.
    pub has_status: bool,
}

impl Kind {
    /// Every stored kind, in `Ord` order.
    pub fn all() -> impl Iterator<Item = Kind> {
        KINDS.iter().map(|info| info.kind)
    }

    /// The row that describes this kind.
    pub fn info(self) -> &'static KindInfo {
        &KINDS[self as usize]
    }

    /// The kind with this group and path name.
    pub(crate) fn by_resource(group: &str, plural: &str) -> Option<Kind> {
        KINDS
            .iter()
            .find(|info| info.group == group && info.plural == plural)
            .map(|info| info.kind)
    }

    /// The kind with this group and manifest name.
    pub fn by_name(group: &str, name: &str) -> Option<Kind> {
        KINDS
            .iter()
            .find(|info| info.group == group && info.name == name)
            .map(|info| info.kind)
    }

    /// The cluster level that introduced the kind.
    pub fn level(self) -> u32 {
        LEVELS[self as usize]
    }
}

impl KindInfo {
    /// `group/version`, or only the version in the core group: the value of `apiVersion`.
    pub fn api_version(&self) -> String {
        self.api_version_as(self.version)
    }

    /// `apiVersion` for one of the served versions.
    pub fn api_version_as(&self, version: &str) -> String {
        if self.group.is_empty() {
            version.to_owned()
        } else {
            format!("{}/{}", self.group, version)
        }
    }

    /// Whether `version` is the stored one or an accepted older one.
    pub fn serves(&self, version: &str) -> bool {
        self.version == version || self.accepted_versions.contains(&version)
    }
}
