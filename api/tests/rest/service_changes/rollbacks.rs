//! A change of services can be undone, or else it is refused.

use guideway_resources::meta::UnixMillis;
use serde_json::{Value, json};

use super::{NAMESPACE, apply, assert_refused, change, parts_of, patch, path, roll_back, service, start};

/// Services with an ACL of 18 kB each.
fn with_long_acls(numbers: std::ops::Range<u16>) -> Vec<Value> {
    let clients =
        Vec::from_iter((0..1000).map(|number| format!("198.100.{}.{}", 100 + number / 100, 100 + number % 100)));
    let of_number = |number| {
        service(
            &format!("s{number}"),
            &json!({"ports": [1000 + number], "allow": clients}),
        )
    };
    numbers.map(of_number).collect()
}

#[tokio::test]
async fn a_prune_with_the_wrong_file_is_undone_or_refused() {
    let (cluster, _server, client) = start().await;
    for numbers in [0..240, 240..480] {
        change(&client, "", json!({"objects": with_long_acls(numbers)}))
            .await
            .expect(201);
    }
    let deletions = |count: u16| json!({"deletions": Vec::from_iter((0..count).map(|number| service(&format!("s{number}"), &json!({}))))});
    for query in ["", "&dryRun=All"] {
        assert_refused(
            &change(&client, query, deletions(480)).await,
            409,
            "this change could not be rolled back",
        );
    }

    let before = parts_of(&cluster, "s7");
    change(&client, "", deletions(300)).await.expect(201);
    assert_eq!(*cluster.state().history().restorable().start(), 0);
    roll_back(&client, json!({})).await.expect(201);
    assert_eq!(parts_of(&cluster, "s7"), before);
    change(&client, "&ignoreProblems=true", deletions(480))
        .await
        .expect(201);
}

#[tokio::test]
async fn orphaned_parts_return_to_their_service_and_back() {
    let (cluster, _server, client) = start().await;
    apply(&client, &service("web", &json!({"allow": ["10.1.0.0/16"]})))
        .await
        .expect(201);
    let before = parts_of(&cluster, "web");
    client.delete(&path("web?propagationPolicy=Orphan")).await.expect(200);
    let backend = format!("{NAMESPACE}/backends/web");
    let moved = json!({"spec": {"endpoints": [{"ip": "10.0.0.2", "port": 80}]}});
    let plain = client.patch("merge", &backend, &moved).await.expect(200);

    roll_back(&client, json!({"toRevision": 1})).await.expect(201);
    assert_eq!(parts_of(&cluster, "web"), before);
    patch(&client, "web", json!({"idleTimeout": "5m"})).await.expect(200);

    roll_back(&client, json!({"toRevision": 3})).await.expect(201);
    client.get(&path("web")).await.expect(404);
    assert_eq!(parts_of(&cluster, "web"), []);
    let restored = client.get(&backend).await.expect(200);
    assert_eq!(
        (&restored["spec"], restored["metadata"].get("ownerReferences")),
        (&plain["spec"], None)
    );
}

#[tokio::test]
async fn the_older_of_two_rivals_gets_its_port_back() {
    let (cluster, _server, client) = start().await;
    let rivals = [service("web", &json!({})), service("blog", &json!({}))];
    for (rival, second) in rivals.iter().zip(1..) {
        *cluster.clock.lock().expect("lock") = Some(UnixMillis(cluster.state().time().0 + second * 1000));
        let forced = change(&client, "&ignoreProblems=true", json!({"objects": [rival]})).await;
        forced.expect(201);
    }
    change(&client, "", json!({"deletions": rivals})).await.expect(201);
    roll_back(&client, json!({})).await.expect(201);
    for (name, is_down) in [("web", false), ("blog", true)] {
        let status = client.get(&path(name)).await.expect(200)["status"].take();
        assert_eq!(status["phase"] == "Down", is_down, "{name}: {status}");
    }
}
