//! `guideway export` and `apply --prune` on a cluster that has everything which they must leave alone.

use guideway_chaos_tests::{Cluster, Endpoint};

use super::Shell;

const OTHERS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: unused}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key, namespace: shop}, stringData: {a: b}}
---
{apiVersion: guideway.dev/v1alpha1, kind: IPAddressPool, metadata: {name: p}, spec: {addresses: [POOL], announce: None}}
---
{apiVersion: v1, kind: Service, metadata: {name: lb, namespace: shop}, spec: {type: LoadBalancer, ports: [{port: PORT}]}}";

#[test]
fn prune_deletes_only_what_the_files_lack() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    let servers = [0, 1].map(|number| Endpoint::start("server", cluster.addresses().endpoint(number)));
    let ([a, b], [db, old, lb]) = (
        servers.each_ref().map(Endpoint::address),
        [(); 3].map(|()| cluster.free_port()),
    );
    let others = OTHERS
        .replace("POOL", &cluster.addresses().endpoint(2).to_string())
        .replace("PORT", &lb.to_string());
    shell.run(&format!(
        "guideway expose db --port {db} --to {a} --to {b} --idle-timeout 5m; mkdir -p git/services git/.github empty
         echo 'jobs: {{}}' >git/.github/ci.yaml; guideway export >git/services/db.yaml
         guideway expose old --port {old} --to {a}; echo '{others}' | guideway apply -f -
         guideway token create ci --role view; guideway drain {b}; guideway ban 203.0.113.7"
    ));
    let kinds = |flags: &str| {
        shell.run(&format!(
            "guideway export {flags} | sed -n 's/^kind: //p' | uniq | xargs"
        ))
    };
    let listed = "Service ExposedService";
    assert_eq!(kinds("").trim(), format!("Namespace IPAddressPool {listed}"));
    assert_eq!(
        kinds("--secrets").trim(),
        format!("Namespace IPAddressPool Secret {listed} ClusterRoleBinding ApiToken")
    );
    assert_eq!(kinds("-n shop").trim(), "Service");
    let everything = shell.run("guideway export --secrets | tee all.yaml");
    assert!(
        !everything.contains("service-lb") && !everything.contains("targetPort"),
        "{everything}"
    );
    shell.run("guideway apply -f all.yaml --prune --all --secrets");
    assert_eq!(shell.run("guideway export --secrets"), everything);
    assert!(
        shell
            .run("guideway apply -f all.yaml --prune --all --secrets")
            .lines()
            .all(|line| line.ends_with(" unchanged"))
    );

    assert_prune_needs_input_and_scope(&shell);
    shell.run("sed -i '/^  idleTimeout:/d' git/services/db.yaml");
    let exit_code = || shell.run("guideway diff -f git --prune --all --exit-code &>/dev/null && echo 0 || echo $?");
    assert_eq!(exit_code().trim(), "8");
    let diff = shell.run("guideway diff -f git --prune --all");
    assert!(
        ["--- ExposedService default/old", "-  idleTimeout:"]
            .iter()
            .all(|line| diff.contains(line)),
        "{diff}"
    );
    let applied = shell.run("guideway apply -f git --prune --all --wait");
    assert_eq!(applied.matches(" deleted").count(), 4, "{applied}");
    assert_eq!(exit_code().trim(), "0");
    assert_eq!(
        shell.run("guideway export -n default"),
        shell.run("cat git/services/db.yaml")
    );
    let kept = shell.run(
        "guideway get namespaces,secrets,apitokens,clusterrolebindings,drains,bans -A -o name | cut -d/ -f1 | xargs",
    );
    assert_eq!(
        kept.trim(),
        "namespace namespace secret apitoken clusterrolebinding drain ban"
    );
    shell.run("guideway rollback --yes");
    assert_eq!(shell.run("guideway export --secrets"), everything);
}

fn assert_prune_needs_input_and_scope(shell: &Shell) {
    for (flags, error) in [
        ("-f empty --all", "no objects found"),
        ("-f git", "--namespace <NAMESPACE>|--all"),
    ] {
        let refusal = shell
            .try_run(&format!("guideway apply --prune {flags}"))
            .expect_err(flags);
        assert!(refusal.contains(error), "{refusal}");
    }
}

#[test]
fn export_and_expose_take_turns() {
    let cluster = Cluster::start_single();
    let shell = Shell::new(&cluster, cluster.directory());
    let [one, two, three] = [(); 3].map(|()| cluster.free_port());
    let routes = || shell.run("guideway get tcproutes -o name | xargs");
    shell.run(&format!(
        "guideway expose db --port {one},{two},{three} --to 10.0.0.1 --affinity --no-wait"
    ));
    shell.run(&format!(
        "guideway expose db --port {one},{three} --idle-timeout 2h --no-wait"
    ));
    assert_eq!(routes().trim(), format!("tcproute/db tcproute/db-{three}"));
    for host in [2, 3] {
        shell.run(&format!(
            "guideway export | sed 's/10.0.0.[12]/10.0.0.{host}/' >db.yaml; guideway apply -f db.yaml"
        ));
    }
    let before = shell.run("guideway export");
    shell.run("guideway expose db --to 10.0.0.4 --no-wait");
    assert_eq!(shell.run("guideway export"), before.replace("10.0.0.3", "10.0.0.4"));
    assert!(
        before.contains("10.0.0.3") && before.contains("affinity: true") && before.contains("idleTimeout: 2h"),
        "{before}"
    );
}
