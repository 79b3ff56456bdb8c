// The certificates in TLS Secrets, soonest expiry first. The page reads no Secret.
import { resources } from "../api/resources";
import type { Certificate, Gateway, ListenerSet } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, type Tone, Warnings } from "../parts/basics";
import { Listing } from "../parts/listing";
import { type Validity, usersBySecret, validity } from "../state/certificates";
import { duration, moment } from "../state/format";
import { useNamespace, useObjects } from "../state/objects";
import { scope } from "../state/shell";
import { usePolledList } from "../state/stats";

const TONES: Record<Validity, Tone> = {
  invalid: "bad",
  expired: "bad",
  "not valid yet": "bad",
  expiring: "warn",
  unknown: "warn",
  valid: "good",
};

export function CertificatesPage() {
  const namespace = useNamespace();
  const { data, error, isPending, dataUpdatedAt } = usePolledList<Certificate>(resources.certificate, namespace);
  const gateways = useObjects<Gateway>(resources.gateway);
  const listenerSets = useObjects<ListenerSet>(resources.listenerSet);
  const users = usersBySecret(gateways.items, listenerSets.items);
  const unused =
    gateways.state !== "live" || listenerSets.state !== "live"
      ? "unknown"
      : namespace
        ? `nothing in ${namespace}`
        : "nothing";
  const rows = (data?.items ?? [])
    .map((certificate) => ({ certificate, ...validity(certificate, dataUpdatedAt) }))
    .sort((one, other) => one.left - other.left || 0);
  return (
    <>
      <PageHead
        title="Certificates"
        lead="The leaf certificates of TLS Secrets, soonest expiry first. To renew one, update its Secret."
        command={`guideway get certificates.guideway.dev ${scope(namespace)}`}
      />
      <Fault error={error} what="Failed to load certificates." />
      <Warnings texts={data?.warnings ?? []} />
      {isPending && <Loading what="certificates" />}
      {data && rows.length === 0 && (
        <Empty title="No certificates" command="kubectl create secret tls NAME --cert tls.crt --key tls.key" />
      )}
      {rows.length > 0 && (
        <Card flush>
          <Listing
            items={rows}
            what="certificates"
            text={({ certificate: { metadata, status }, state }) =>
              `${metadata?.namespace}/${metadata?.name} ${state} ${status?.dnsNames?.join(" ") ?? ""}`
            }
            main
          >
            {(shown) => (
              <div className="table-box">
                <table className="table cards" aria-label="Certificates">
                  <thead>
                    <tr>
                      <th>Secret</th>
                      <th>State</th>
                      <th>Expiry</th>
                      <th>DNS names</th>
                      <th>Used by</th>
                    </tr>
                  </thead>
                  <tbody>
                    {shown.map(({ certificate: { metadata, status }, state, left }) => {
                      const secret = `${metadata?.namespace}/${metadata?.name}`;
                      return (
                        <tr key={secret}>
                          <td>
                            <strong>{secret}</strong>
                          </td>
                          <td>
                            <Badge tone={TONES[state]}>{state}</Badge>
                          </td>
                          <td className="message wide">
                            {status?.notAfter
                              ? left < 0
                                ? `${duration(-left)} ago`
                                : `in ${duration(left)}`
                              : (status?.error ?? "unknown")}
                            {status?.notAfter && (
                              <div className="small quiet">
                                {state === "not valid yet"
                                  ? `valid from ${moment(status.notBefore)}`
                                  : moment(status.notAfter)}
                              </div>
                            )}
                          </td>
                          <td className="message" data-label="DNS names">
                            {status?.dnsNames?.join(", ") || "none"}
                          </td>
                          <td data-label="Used by">{users.get(secret)?.join("; ") ?? unused}</td>
                        </tr>
                      );
                    })}
                  </tbody>
                </table>
              </div>
            )}
          </Listing>
        </Card>
      )}
    </>
  );
}
