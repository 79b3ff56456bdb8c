// Builds the same objects from the Expose form as `guideway expose` does from its flags (node/cli/src/expose/objects.rs).
import { type Resource, apiVersion, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { EXPOSE_LABEL, type ExposeForm, ROUTES, affinityGroupOf, defaultCheck, hostnamesOf, isIPv4, list, portsOf, server } from "./expose-form";

function healthCheck(form: ExposeForm): object | undefined {
  const type = form.check || defaultCheck(form);
  const hostname = hostnamesOf(form).find((name) => !name.startsWith("*"));
  if (type === "none") return undefined;
  if (type === "passive") return { passive: {} };
  if (type === "HTTP" && form.path) return { active: { type, http: { path: form.path } } };
  if (type === "DNS" && form.zone) return { active: { type, dns: { name: form.zone } } };
  return { active: type === "TLS" && hostname ? { type, tls: { hostname } } : { type } };
}

export function manifest(form: ExposeForm, resource: Resource, spec: object, name = form.name): Thing & { spec: object } {
  return { apiVersion: apiVersion(resource), kind: resource.kind, metadata: { name, namespace: form.namespace, labels: { [EXPOSE_LABEL]: form.name } }, spec };
}

/** The first port's listener and route have the names that they have in a service with one port. */
const nameFor = (form: ExposeForm, name: string, port: number): string => (port === portsOf(form)[0] ? name : `${name}-${port}`);

function gateway(form: ExposeForm): Thing {
  const { protocol } = form;
  const plain = portsOf(form).map((port) => ({ name: nameFor(form, protocol.toLowerCase(), port), protocol, port }));
  // A TLS listener without a hostname would take the whole port, so each server name gets its own.
  const named = hostnamesOf(form).map((hostname, index) => ({ ...plain[0], name: `tls-${index + 1}`, tls: { mode: "Passthrough" }, hostname }));
  const addresses = list(form.addresses).map((value) => ({ type: isIPv4(value) || value.includes(":") ? "IPAddress" : "NamedAddress", value }));
  return manifest(form, resources.gateway, { gatewayClassName: "guideway", ...(addresses.length > 0 && { addresses }), listeners: named.length > 0 ? named : plain });
}

function backend(form: ExposeForm): Thing {
  const servers = [...list(form.endpoints).map(server), ...list(form.standby).map((text) => ({ ...server(text), backup: true }))];
  const endpoints = servers.flatMap((one) => (one?.port ? [one] : portsOf(form).map((port) => ({ ...one, port }))));
  const check = healthCheck(form);
  return manifest(form, resources.backend, { endpoints, ...(check && { healthCheck: check }) });
}

/** One route, or one for each port if that leads to the same port of the servers. */
function routes(form: ExposeForm): Thing[] {
  const { name } = form;
  const hostnames = hostnamesOf(form);
  const route = (routeName: string, only: { port?: number }) => {
    const rules = [{ backendRefs: [{ group: "guideway.dev", kind: "Backend", name, ...only }] }];
    return manifest(form, ROUTES[form.protocol], { parentRefs: [{ name, ...only }], ...(hostnames.length > 0 && { hostnames }), rules }, routeName);
  };
  const hasRoutePerPort = portsOf(form).length > 1 && list(form.endpoints).some((text) => !server(text)?.port);
  return hasRoutePerPort ? portsOf(form).map((port) => route(nameFor(form, name, port), { port })) : [route(name, {})];
}

function policySettings(form: ExposeForm): object {
  // Without a group, each port would choose its own server for a client.
  const group = affinityGroupOf(form) || (portsOf(form).length > 1 ? form.name : "");
  const idleTimeout = form.idleTimeout.trim();
  return {
    ...(form.affinity && { affinity: { type: form.affinity, ...(group && { clientIP: { group } }) } }),
    ...(idleTimeout && (form.protocol === "UDP" ? { udp: { idleTimeout } } : { timeout: { tcp: { idleTimeout } } })),
    ...(form.forwarding && { forwarding: { mode: form.forwarding } }),
  };
}

export const needsPolicy = (form: ExposeForm): boolean => Object.keys(policySettings(form)).length > 0;

export function policy(form: ExposeForm): Thing {
  const { group, kind } = ROUTES[form.protocol];
  const targetRefs = routes(form).map(({ metadata }) => ({ group, kind, name: metadata?.name }));
  return manifest(form, resources.backendTrafficPolicy, { targetRefs, ...policySettings(form) });
}

/** The objects of a valid form. */
export const manifests = (form: ExposeForm): Thing[] => [backend(form), gateway(form), ...routes(form), ...(needsPolicy(form) ? [policy(form)] : [])];
