// The writers of Backends with `singleWriter`.
import type { JSX } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { moment } from "../state/format";
import { useObjects } from "../state/objects";
import { useEndpointLabels } from "../state/server-names";
import { Badge, Card } from "./basics";
import { Listing } from "./listing";

type Writer = NonNullable<NonNullable<Backend["status"]>["writer"]>;

export function vacancy(writer: Writer): string {
  if (writer.switchover) return "a switchover is in progress";
  if (writer.phase === "Fencing") return "the nodes are giving up their leases";
  return writer.eligible?.length ? "waiting for the first endpoint" : "no endpoint is eligible";
}

export function Writers(): JSX.Element | null {
  const { items } = useObjects<Backend>(resources.backend);
  const labelOf = useEndpointLabels();
  const rows = items.flatMap(({ metadata, status }) =>
    status?.writer ? [{ name: `${metadata?.namespace}/${metadata?.name}`, writer: status.writer }] : [],
  );
  if (rows.length === 0) return null;
  return (
    <Card title="Single writers" flush>
      <Listing
        items={rows}
        what="single writers"
        text={({ name, writer }) => `${name} ${labelOf(writer.endpoint ?? "none")}`}
      >
        {(shown) => (
          <div className="table-box">
            <table className="table cards" aria-label="Single writers">
              <thead>
                <tr>
                  <th>Backend</th>
                  <th>Writer</th>
                  <th className="num">Epoch</th>
                  <th className="hide-phone">Since</th>
                </tr>
              </thead>
              <tbody>
                {shown.map(({ name, writer }) => (
                  <tr key={name}>
                    <td>{name}</td>
                    <td>
                      {writer.endpoint ? (
                        <span className="mono">{labelOf(writer.endpoint)}</span>
                      ) : (
                        <>
                          <Badge tone="bad" dot>
                            none
                          </Badge>{" "}
                          {vacancy(writer)}
                        </>
                      )}
                    </td>
                    <td className="num">{writer.epoch}</td>
                    <td className="nowrap hide-phone">{moment(writer.since)}</td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
        )}
      </Listing>
    </Card>
  );
}
