//! Parts follow their service, and nothing else writes them.

use guideway_resources::name::Name;
use guideway_resources::{Kind, level};
use guideway_state::{Command, Outcome, Refusal};
use serde_json::json;

use super::{NAMESPACE, apply, assert_refused, change, parts_of, patch, path, service, start};
use crate::rest::manifests::GATEWAYS;

#[tokio::test]
async fn a_write_to_a_part_names_the_field_of_its_service() {
    let (cluster, _server, client) = start().await;
    apply(&client, &service("web", &json!({"allow": ["10.1.0.0/16"]})))
        .await
        .expect(201);
    let version = cluster.state().revision();
    let (policy, backend) = (
        format!("{NAMESPACE}/clienttrafficpolicies/web"),
        format!("{NAMESPACE}/backends/web"),
    );
    let label = json!({"metadata": {"labels": {"team": "shop"}}});
    let opened = json!({"spec": {"authorization": {"defaultAction": "Allow"}}});
    let endpoints = json!({"spec": {"endpoints": [{"ip": "10.0.0.2", "port": 80}]}});
    let stored = client.get(&policy).await.expect(200);
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "web"});
    let forged = json!({
        "metadata": {"name": "web", "labels": {"guideway.dev/expose": "web"}},
        "spec": {"targetRefs": [target], "proxyProtocol": {"version": "V2"}},
    });
    for (response, field) in [
        (client.patch("merge", &policy, &label).await, "metadata"),
        (client.patch("merge", &policy, &opened).await, "spec.allow"),
        (
            client
                .patch("merge", &format!("{backend}?dryRun=All"), &endpoints)
                .await,
            "spec.endpoints",
        ),
        (client.delete(&policy).await, "spec.allow"),
        (client.delete(&format!("{NAMESPACE}/backends")).await, "spec.endpoints"),
        (change(&client, "", json!({"deletions": [stored]})).await, "spec.allow"),
        (
            client
                .post(&format!("{NAMESPACE}/backendtrafficpolicies"), &forged)
                .await,
            "spec.backendPolicy",
        ),
    ] {
        assert_refused(
            &response,
            422,
            &format!("a part of ExposedService default/web, and parts are read-only; change {field} "),
        );
    }
    assert_eq!(cluster.state().revision(), version);

    client.delete(&path("web?propagationPolicy=Orphan")).await.expect(200);
    let plain = client.patch("merge", &policy, &label).await.expect(200);
    assert_eq!(plain["metadata"].get("ownerReferences"), None);
}

#[tokio::test]
async fn the_commit_refuses_to_delete_an_object_that_has_become_a_part() {
    let (cluster, _server, client) = start().await;
    apply(&client, &service("web", &json!({}))).await.expect(201);
    assert!(cluster.state().level() >= level::READ_ONLY_PARTS);
    let deletion = Command::Delete {
        key: Name::new("default", "web").key(Kind::Backend),
        expected: None,
        uid: None,
    };
    assert!(matches!(
        cluster.apply(deletion).outcome,
        Outcome::Refused(Refusal::Conflict { .. })
    ));
}

#[tokio::test]
async fn a_certificate_can_be_renewed_and_a_port_bound_again() {
    let (cluster, _server, client) = start().await;
    let site = service("web", &json!({"ports": [443], "hostnames": ["web.test"], "acme": true}));
    apply(&client, &site).await.expect(201);
    let (certificate, revision) = (
        format!("{NAMESPACE}/acmecertificates/web"),
        cluster.state().history().latest(),
    );
    let renewal = json!({"spec": {"renewAt": "2099-01-01T00:00:00Z"}});
    client.patch("merge", &certificate, &renewal).await.expect(200);
    assert_eq!(cluster.state().history().latest(), revision);
    client
        .patch("merge", &certificate, &json!({"spec": {"issuerName": "other"}}))
        .await
        .expect(422);

    let retry = json!({"metadata": {"annotations": {"guideway.dev/retry-bind": "1"}}});
    client.patch("merge", &path("web"), &retry).await.expect(200);
    let gateway = client.get(&format!("{GATEWAYS}/web")).await.expect(200);
    assert_eq!(gateway["metadata"]["annotations"], retry["metadata"]["annotations"]);
    assert_eq!(
        client.get(&certificate).await.expect(200)["spec"]["renewAt"],
        renewal["spec"]["renewAt"]
    );
}

#[tokio::test]
async fn two_services_can_want_one_name_for_their_parts() {
    let web = service("web", &json!({"ports": [8201, 8202]}));
    let other = service("web-8202", &json!({"ports": [9000], "idleTimeout": "5m"}));
    for files in [
        vec![vec![&web], vec![&other]],
        vec![vec![&other], vec![&web]],
        vec![vec![&web, &other]],
    ] {
        let (cluster, _server, client) = start().await;
        for objects in files {
            change(&client, "", json!({ "objects": objects })).await.expect(201);
        }
        let before = ["web", "web-8202"].map(|name| parts_of(&cluster, name));
        assert_eq!(before.each_ref().map(Vec::len), [4, 4], "{before:?}");

        // The names stay, whoever writes the services.
        client.put(&path("web"), &web).await.expect(200);
        client.put(&path("web-8202"), &other).await.expect(200);
        patch(&client, "web", json!({})).await.expect(200);
        assert_eq!(["web", "web-8202"].map(|name| parts_of(&cluster, name)), before);
        client.delete(&path("web")).await.expect(200);
        assert_eq!(parts_of(&cluster, "web-8202"), before[1]);
        client.delete(&path("web-8202")).await.expect(200);
        assert_eq!(cluster.state().list(Kind::TcpRoute, None, None).count(), 0);
    }
}
