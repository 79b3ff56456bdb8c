package main

import (
	"errors"
	"fmt"

	"k8s.io/client-go/discovery"
	"k8s.io/client-go/openapi3"
	"k8s.io/client-go/rest"
	"k8s.io/kube-openapi/pkg/util/proto"
)

// discover makes every discovery and version call of client-go, in the aggregated and in the legacy form.
func discover(config *rest.Config) error {
	aggregated, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return err
	}
	for _, client := range []discovery.DiscoveryInterface{aggregated, aggregated.WithLegacy()} {
		_, version := client.ServerVersion()
		_, _, all := client.ServerGroupsAndResources()
		_, preferred := client.ServerPreferredResources()
		_, namespaced := client.ServerPreferredNamespacedResources()
		_, one := client.ServerResourcesForGroupVersion("guideway.dev/v1alpha1")
		if err := errors.Join(version, all, preferred, namespaced, one); err != nil {
			return err
		}
	}
	root := openapi3.NewRoot(aggregated.OpenAPIV3())
	versions, err := root.GroupVersions()
	if err != nil {
		return err
	}
	for _, version := range versions {
		if _, err := root.GVSpec(version); err != nil {
			return fmt.Errorf("OpenAPI v3 of %s: %w", version, err)
		}
	}
	document, err := aggregated.OpenAPISchema()
	if err != nil {
		return err
	}
	models, err := proto.NewOpenAPIData(document)
	if err != nil {
		return err
	}
	if models.LookupModel("dev.guideway.v1alpha1.Backend") == nil {
		return errors.New("OpenAPI v2 does not describe a Backend")
	}
	return nil
}
