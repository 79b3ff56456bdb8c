// The objects of the API by their short names. Shapes come from the server's own OpenAPI (`npm run types`).
import type { components } from "./generated";

type Schemas = components["schemas"];

export type Node = Schemas["dev.guideway.v1alpha1.Node"];
export type Session = Schemas["dev.guideway.v1alpha1.Session"];
export type SessionGroup = Schemas["dev.guideway.v1alpha1.SessionGroup"];
export type Pool = Schemas["dev.guideway.v1alpha1.Pool"];
export type PoolReview = Schemas["dev.guideway.v1alpha1.PoolReview"];
export type RouteReview = Schemas["dev.guideway.v1alpha1.RouteReview"];
export type EndpointHealth = Schemas["dev.guideway.v1alpha1.EndpointHealth"];
export type AuditRecord = Schemas["dev.guideway.v1alpha1.AuditRecord"];
export type Revision = Schemas["dev.guideway.v1alpha1.Revision"];
export type ChangeSet = Schemas["dev.guideway.v1alpha1.ChangeSet"];
export type ExposedService = Schemas["dev.guideway.v1alpha1.ExposedService"];
export type EffectivePolicy = Schemas["dev.guideway.v1alpha1.EffectivePolicy"];
export type Problem = Schemas["dev.guideway.v1alpha1.Problem"];
export type RolloutReview = Schemas["dev.guideway.v1alpha1.RolloutReview"];
export type Rollback = Schemas["dev.guideway.v1alpha1.Rollback"];
export type KubernetesSource = Schemas["dev.guideway.v1alpha1.KubernetesSource"];
export type FloatingAddress = Schemas["dev.guideway.v1alpha1.FloatingAddress"];
export type TrafficStats = Schemas["dev.guideway.v1alpha1.TrafficStats"];
export type ClosedSession = Schemas["dev.guideway.v1alpha1.ClosedSession"];
export type Certificate = Schemas["dev.guideway.v1alpha1.Certificate"];
export type Server = Schemas["dev.guideway.v1alpha1.Server"];
export type Ban = Schemas["dev.guideway.v1alpha1.Ban"];
export type Drain = Schemas["dev.guideway.v1alpha1.Drain"];
export type Rebalance = Schemas["dev.guideway.v1alpha1.Rebalance"];
export type Backend = Schemas["dev.guideway.v1alpha1.Backend"];
export type Gateway = Schemas["io.k8s.networking.gateway.v1.Gateway"];
export type ListenerSet = Schemas["io.k8s.networking.gateway.v1.ListenerSet"];
export type TCPRoute = Schemas["io.k8s.networking.gateway.v1.TCPRoute"];
export type Event = Schemas[".v1.Event"];

/** What every object has. */
export interface Metadata {
  name?: string;
  namespace?: string;
  uid?: string;
  resourceVersion?: string;
  creationTimestamp?: string;
  annotations?: Record<string, string>;
  labels?: Record<string, string>;
  ownerReferences?: { apiVersion: string; kind: string; name: string }[];
}

export interface Thing {
  apiVersion?: string;
  kind?: string;
  metadata?: Metadata;
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

/** A list as the API answers it. */
export interface List<T> {
  metadata?: { resourceVersion?: string; continue?: string; remainingItemCount?: number };
  items: T[];
}

/** An error as the API answers it. */
export interface Status {
  kind: "Status";
  message?: string;
  reason?: string;
  code?: number;
  details?: { causes?: { field?: string; message?: string; reason?: string }[] };
}
