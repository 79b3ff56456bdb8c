//! A restriction goes only when a request says so.

use serde_json::{Value, json};

use super::{
    apply, apply_on_the_server, apply_with_kubectl, assert_refused, change, parts_of, patch, path, service, start,
};

fn acl() -> Value {
    let rule = |action, cidr| json!({"action": action, "principal": {"clientCIDRs": [cidr]}});
    json!({"rules": [rule("Allow", "10.1.0.0/16"), rule("Deny", "10.1.0.7")]})
}

#[tokio::test]
async fn a_whole_service_must_say_that_it_removes_one() {
    let authorities = json!({"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]});
    for (restriction, removal, words) in [
        (
            json!({"allow": ["10.1.0.0/16"]}),
            json!({"allow": ["any"]}),
            "allow: [any]",
        ),
        (json!({"deny": ["10.1.0.7"]}), json!({"deny": []}), "deny: []"),
        (
            json!({"clientPolicy": {"authorization": acl()}}),
            json!({"clientPolicy": {"authorization": {"defaultAction": "Allow"}}}),
            "authorization: {defaultAction: Allow}",
        ),
        (
            json!({"clientPolicy": {"clientCertificate": authorities}}),
            json!({"clientPolicy": {"clientCertificate": {}}}),
            "clientCertificate: {}",
        ),
    ] {
        let (cluster, _server, client) = start().await;
        let (usual, restricted) = (service("web", &json!({})), service("web", &restriction));
        let forced = "&force=true&ignoreProblems=true";
        change(&client, forced, json!({"objects": [restricted]}))
            .await
            .expect(201);
        let before = parts_of(&cluster, "web");
        let whole_spec = json!([{"op": "replace", "path": "/spec", "value": usual["spec"]}]);
        let renamed = json!({"objects": [service("www", &json!({}))], "deletions": [usual]});
        for response in [
            apply(&client, &usual).await,
            change(&client, "&dryRun=All", json!({"objects": [usual]})).await,
            change(&client, forced, json!({"objects": [usual], "replace": true})).await,
            change(&client, forced, json!({"objects": [usual], "deletions": [usual]})).await,
            change(&client, forced, renamed).await,
            client.put(&path("web"), &usual).await,
            client.patch("json", &path("web"), &whole_spec).await,
            apply_on_the_server(&client, &path("web?fieldManager=git&force=true"), &usual).await,
            apply_with_kubectl(&client, "", &usual).await,
        ] {
            assert_refused(&response, 422, words);
        }
        assert_eq!(parts_of(&cluster, "web"), before);

        apply(&client, &service("web", &removal)).await.expect(201);
        let parts = format!("{:?}", parts_of(&cluster, "web"));
        assert!(
            !parts.contains("10.1.0") && !parts.contains("clientCertificate"),
            "{parts}"
        );
        apply(&client, &usual).await.expect(201);
    }
}

#[tokio::test]
async fn a_patch_that_names_one_removes_it() {
    let (_cluster, _server, client) = start().await;
    let restricted = service("web", &json!({"allow": ["10.1.0.0/16"]}));
    for (kind, body) in [
        ("merge", json!({"spec": {"allow": null}})),
        ("merge", json!({"spec": {"reset": ["allow"]}})),
        ("json", json!([{"op": "remove", "path": "/spec/allow"}])),
    ] {
        apply(&client, &restricted).await.expect(201);
        let patched = client.patch(kind, &path("web"), &body).await.expect(200);
        assert_eq!(patched["spec"].get("allow"), None);
    }
}

#[tokio::test]
async fn a_patch_does_not_replace_one_form_of_the_acl_with_the_other() {
    let (cluster, _server, client) = start().await;
    apply(
        &client,
        &service("web", &json!({"clientPolicy": {"authorization": acl()}})),
    )
    .await
    .expect(201);
    let before = parts_of(&cluster, "web");
    for allow in ["10.2.0.1", "any"] {
        assert_refused(
            &patch(&client, "web", json!({"allow": [allow]})).await,
            422,
            "a service has one ACL",
        );
    }
    patch(&client, "web", json!({"reset": ["allow"]})).await.expect(200);
    assert_eq!(parts_of(&cluster, "web"), before);

    let replaced = json!({"allow": ["10.2.0.1"], "clientPolicy": {"authorization": null}});
    patch(&client, "web", replaced).await.expect(200);
    let refused = patch(&client, "web", json!({"clientPolicy": {"authorization": acl()}})).await;
    assert_refused(&refused, 422, "a service has one ACL");
    // A file can move from the list to the rules.
    let file = service(
        "web",
        &json!({"allow": ["any"], "clientPolicy": {"authorization": acl()}}),
    );
    apply(&client, &file).await.expect(201);
    assert_eq!(parts_of(&cluster, "web"), before);
}

#[tokio::test]
async fn a_redirect_that_replaces_a_restricted_site_must_say_so() {
    let (_cluster, _server, client) = start().await;
    let site = service("web", &json!({"hostnames": ["shop.test"], "deny": ["10.1.0.7"]}));
    apply(&client, &site).await.expect(201);
    let mut redirect = service("redirect", &json!({}));
    redirect["spec"] = json!({"ports": [80], "redirectToHTTPS": true});
    let replace = async |redirect: &Value| {
        change(
            &client,
            "&ignoreProblems=true",
            json!({"objects": [redirect], "deletions": [site]}),
        )
        .await
    };
    assert_refused(&replace(&redirect).await, 422, "deny: []");
    redirect["spec"]["deny"] = json!([]);
    replace(&redirect).await.expect(201);
}
