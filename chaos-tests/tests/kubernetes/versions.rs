//! Older versions of the Gateway API work without errors, and a disconnect clears their status.

use guideway_chaos_tests::kubernetes::{Site, connect, source};
use guideway_chaos_tests::wait;
use serde_json::{Value, json};

#[test]
fn older_gateway_apis_are_served() {
    let modules = std::env::var_os("OLD_GATEWAY_API_DIRS").expect("`make test-kubernetes` sets OLD_GATEWAY_API_DIRS");
    let site = Site::without_gateway_api(&[]);
    let (api, kubernetes) = (site.cluster.api(0), &site.kubernetes);
    let _pod = site.app_pod("pod", 10);
    let class =
        json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "guideway"}});
    for module in std::env::split_paths(&modules) {
        kubernetes.install_experimental_gateway_api(&module);
        kubernetes.apply_manifest(&[]).expect("Kubernetes accepts the manifest");
        let (port, [gateway, route, _]) = site.expose_app_as("v1alpha2");
        connect(&site.cluster, "east", &kubernetes.service_account(), &[]).expect("the source is created");
        site.wait_only(&[0], port, "pod");
        kubernetes.api.wait_condition(&class, "Accepted", "True");
        kubernetes.api.wait_condition(&gateway, "Programmed", "True");
        kubernetes
            .api
            .wait_parent_condition(&route, "Accepted", "True", "Accepted");
        let features = kubernetes.api.read(&class)["status"]["supportedFeatures"].to_string();
        assert!(features.contains("TCPRoute"), "{}: {features}", module.display());
        wait::until("every condition of the source is True", || {
            let conditions = api.read(&source("east"))["status"]["conditions"].take();
            let all = conditions.as_array().into_iter().flatten();
            (all.filter(|condition| condition["status"] == "True").count() == 5)
                .then_some(())
                .ok_or(conditions.to_string())
        });

        site.disconnect();
        assert_eq!(kubernetes.api.read(&route)["status"]["parents"], json!([]));
        for object in [&gateway, &class] {
            let status = kubernetes.api.read(object)["status"].take();
            assert!(
                status["addresses"] == Value::Null && !status.to_string().contains("True"),
                "{status}"
            );
        }
    }
}
