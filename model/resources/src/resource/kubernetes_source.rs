//! guideway.dev/v1alpha1 KubernetesSource: a Kubernetes cluster whose Gateways and Services are mirrored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use crate::format;
use crate::meta::rules::NameRule;
use crate::meta::{Condition, ObjectMeta, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 KubernetesSource: a Kubernetes cluster that Guideway is the load balancer of. Deleting it deletes the objects
/// that were mirrored from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KubernetesSource {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The cluster, and what to mirror from it.
    pub spec: KubernetesSourceSpec,
    /// Connection state and lag, reported by the Raft leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: KubernetesSourceStatus,
}

/// `spec` of a KubernetesSource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KubernetesSourceSpec {
    /// The Secret that has the kubeconfig under the key `kubeconfig`.
    pub kubeconfig_secret_ref: KubeconfigSecretRef,
    /// Where connections to a Service go.
    #[serde(default)]
    pub endpoints: KubernetesEndpoints,
    /// The Kubernetes namespaces to mirror; default all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub namespaces: Vec<String>,
    /// Also serve Services of type LoadBalancer that have no `loadBalancerClass`. Stop the cluster's other load balancer first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub services_without_class: bool,
    /// Stop serving the cluster, and clear Guideway's addresses and conditions in Kubernetes. `guideway kubernetes disconnect` sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disconnect: bool,
}

/// A Secret with a kubeconfig.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KubeconfigSecretRef {
    /// Namespace of the Secret.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: String,
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Where connections to a mirrored Service go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum KubernetesEndpoints {
    /// To pod addresses, which must be routable from Guideway's nodes.
    #[default]
    Pod,
    /// To the Service's node ports on the Kubernetes nodes.
    NodePort,
    /// Unchanged to the Kubernetes nodes, where kube-proxy translates the address of a Service of type LoadBalancer. The nodes must share a
    /// segment with Guideway's. Gateways use node ports.
    DirectReturn,
}

/// `status` of a KubernetesSource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KubernetesSourceStatus {
    /// `Connected`, `CRDsInstalled`, `Authorized`, `Synced` and `ObjectsAccepted`; with `spec.disconnect` also `StatusCleared`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Number of mirrored objects.
    pub objects: u64,
    /// Time from receiving the latest change to committing it.
    pub lag_milliseconds: u64,
    /// Raft term of the leader that last wrote; writes of earlier terms are refused.
    pub term: u64,
}

impl KubernetesSource {
    /// The key of the kubeconfig in its Secret.
    pub const KUBECONFIG_KEY: &'static str = "kubeconfig";

    /// The condition that is True once `spec.disconnect` has taken full effect.
    pub const STATUS_CLEARED: &'static str = "StatusCleared";
}

impl Rules for KubernetesSource {
    // The name is the value of a label.
    const NAMES: NameRule = NameRule::Label;

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        for (index, name) in self.spec.namespaces.iter().enumerate() {
            format::check(format::DNS_LABEL, name, &format!("spec.namespaces[{index}]"), errors);
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
