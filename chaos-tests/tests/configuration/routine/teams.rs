//! Configuration in git for users who are not the cluster's administrator, and services that share their pool's only address.

use guideway_chaos_tests::Cluster;

use super::Shell;

/// Labels that the cluster's own objects have, on objects of a user.
const DISGUISED: &str = r#"
{apiVersion: v1, kind: ConfigMap, metadata: {name: hidden, namespace: shop, labels: {guideway.dev/built-in: "true"}}, data: {a: "x\u202ey"}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: token-hidden, namespace: shop, labels: {guideway.dev/token: hidden}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: intruder}]"#;

/// Writes `NAME.kubeconfig` with a new token.
fn sign_in(shell: &Shell, name: &str, flags: &str) {
    shell.run(&format!(
        r#"token=$(guideway token create {name} {flags}); guideway get apitokens >/dev/null
           sed -E "/client-key(-data)?:/d; s/client-certificate(-data)?:.*/token: $token/" "$KUBECONFIG" >{name}.kubeconfig"#
    ));
}

#[test]
fn each_role_exports_and_prunes_what_belongs_to_it() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    shell.run(&format!(
        "guideway tenant create shop --endpoints any --role admin --user team; guideway expose db --port {} --to 10.0.0.1 --no-wait
         echo '{DISGUISED}' | guideway apply -f -",
        cluster.free_port()
    ));
    let kinds = |user: &str, flags: &str| {
        let export = format!("guideway export {user} {flags} | sed -n 's/^kind: //p' | sort -u | xargs");
        shell.run(&export).trim().to_owned()
    };
    for role in ["view", "operator", "edit"] {
        sign_in(&shell, role, &format!("--role {role}"));
        assert_eq!(
            kinds(&format!("--kubeconfig {role}.kubeconfig"), ""),
            "ConfigMap ExposedService ExposurePolicy Namespace ResourceQuota"
        );
    }
    sign_in(&shell, "team", "");
    let team = "--kubeconfig team.kubeconfig";
    let refusal = shell.try_run(&format!("guideway export {team}"));
    assert!(refusal.expect_err("only its namespace").contains("may not list"));

    let everything = shell.run("guideway export");
    for user in [team, ""] {
        assert_eq!(kinds(user, "-n shop"), "ConfigMap RoleBinding");
        let applied = shell.run(&format!(
            "guideway export {user} -n shop >shop.yaml; guideway apply {user} -n shop -f shop.yaml --prune"
        ));
        assert_eq!(applied.lines().count(), 2, "{applied}");
        assert_eq!(shell.run("guideway export"), everything);
    }
    let value = shell.run("guideway get configmap hidden -n shop -o json");
    assert!(value.contains(r#""x\u202ey""#), "{value}");
    let applied = shell.run(&format!(
        "echo '{{apiVersion: v1, kind: ConfigMap, metadata: {{name: new}}}}' | guideway apply {team} -n shop -f - --prune"
    ));
    assert_eq!(applied.matches("hidden deleted").count(), 2, "{applied}");
    assert_eq!(applied.lines().count(), 3, "{applied}");
}

#[test]
fn a_service_that_shares_its_address_returns_with_a_rollback_or_its_export() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    let (address, [db, web]) = (cluster.addresses().endpoint(2), [(); 2].map(|()| cluster.free_port()));
    shell.run(&format!(
        "echo '{{apiVersion: guideway.dev/v1alpha1, kind: IPAddressPool, metadata: {{name: p}}, spec: {{addresses: [{address}], announce: None}}}}' |
           guideway apply -f -
         guideway expose db --port {db} --to 10.0.0.1 --no-wait; guideway expose web --port {web} --to 10.0.0.1 --no-wait
         guideway export >all.yaml"
    ));
    for name in ["db", "web"] {
        for restore in ["rollback --yes", "apply -f all.yaml"] {
            let gateway = shell.run(&format!(
                "guideway delete exposedservice {name}; guideway {restore}; guideway get gateway {name} -o yaml"
            ));
            let (_, status) = gateway.rsplit_once("\nstatus:").expect("a status");
            assert!(
                status.contains(&format!("value: \"{address}\"")),
                "{restore}: {gateway}"
            );
        }
    }
}

#[test]
fn a_tenant_gets_another_role_and_keeps_its_users() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    shell.run(
        "guideway tenant create shop --endpoints any --role admin --user team; guideway tenant create shop --role edit",
    );
    let bindings =
        shell.run("guideway get rolebindings -n shop -o yaml | grep -E '^ +name: \"?(admin|edit|team)' | xargs");
    assert_eq!(bindings.matches("name:").count(), 2, "{bindings}");
    assert!(bindings.contains("edit") && bindings.contains("team"), "{bindings}");
}
