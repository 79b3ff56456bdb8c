"""Makes every discovery and version call of the Kubernetes client for Python for the groups that a
Guideway API lists."""

import os
import sys

from kubernetes import client


def main(url):
    api = client.ApiClient(client.Configuration(host=url), "Authorization", "Bearer " + os.environ["GUIDEWAY_TOKEN"])
    assert client.VersionApi(api).get_code().major == "1"
    assert client.CoreApi(api).get_api_versions().versions == ["v1"]
    assert "endpoints" in [resource.name for resource in client.CoreV1Api(api).get_api_resources().resources]
    typed = []
    for group in client.ApisApi(api).get_api_versions().groups:
        for version in group.versions:
            assert client.CustomObjectsApi(api).get_api_resources(group.name, version.version).resources, version
        stem = "".join(part.title() for part in group.name.removesuffix(".k8s.io").split("."))
        if hasattr(client, f"{stem}Api"):
            assert getattr(client, f"{stem}Api")(api).get_api_group().name == group.name
            assert getattr(client, f"{stem}V1Api")(api).get_api_resources().resources
            typed.append(stem)
    assert {"Discovery", "RbacAuthorization", "Apiextensions"} <= set(typed), typed
    definitions = client.ApiextensionsV1Api(api).list_custom_resource_definition().items
    assert "Gateway" in [definition.spec.names.kind for definition in definitions]


if __name__ == "__main__":
    main(sys.argv[1])
