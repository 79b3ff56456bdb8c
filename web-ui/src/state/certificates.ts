// The expiry and the users of certificates.
import type { Certificate, Gateway, ListenerSet } from "../api/types";

const WARNING_SECONDS = 30 * 86_400;

export type Validity = "invalid" | "expired" | "not valid yet" | "expiring" | "unknown" | "valid";

/** `left` is the time to expiry in seconds. It is -Infinity without a date, so that such certificates sort first. */
export function validity({ status }: Certificate, nowMs: number): { state: Validity; left: number } {
  if (!status?.notAfter) return { state: status?.error ? "invalid" : "unknown", left: -Infinity };
  const left = (Date.parse(status.notAfter) - nowMs) / 1000;
  if (status.notBefore && Date.parse(status.notBefore) > nowMs) return { state: "not valid yet", left };
  return { state: left < 0 ? "expired" : left < WARNING_SECONDS ? "expiring" : "valid", left };
}

/** What refers to each Secret, by the Secret's `namespace/name`. */
export function usersBySecret(gateways: Gateway[], listenerSets: ListenerSet[]): Map<string, string[]> {
  const users = new Map<string, string[]>();
  const add = ({ metadata }: Gateway | ListenerSet, secret: { name: string; namespace?: string }, use: string) => {
    const key = `${secret.namespace ?? metadata?.namespace}/${secret.name}`;
    users.set(key, [...(users.get(key) ?? []), `${metadata?.namespace}/${metadata?.name}, ${use}`]);
  };
  for (const owner of [...gateways, ...listenerSets]) {
    for (const listener of owner.spec?.listeners ?? []) {
      for (const secret of listener.tls?.certificateRefs ?? []) add(owner, secret, `listener ${listener.name}`);
    }
  }
  for (const gateway of gateways) {
    const secret = gateway.spec?.tls?.backend?.clientCertificateRef;
    if (secret) add(gateway, secret, "client certificate");
  }
  return users;
}
