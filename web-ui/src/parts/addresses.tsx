// The floating addresses: pool, users, owner and last move of each.
import { resources } from "../api/resources";
import type { FloatingAddress } from "../api/types";
import { moment } from "../state/format";
import { useStaleness } from "../state/live";
import { useObjects } from "../state/objects";
import { Badge, Card } from "./basics";
import { Listing } from "./listing";
import { Message } from "./message";
import { MoveAddress } from "./move-address";

/** Renders nothing in a cluster without floating addresses. */
export function FloatingAddresses() {
  const { items } = useObjects<FloatingAddress>(resources.floatingAddress);
  const holders = useStaleness()?.addressHolders;
  if (items.length === 0) return null;
  return (
    <Card title="Floating addresses" flush>
      <Listing
        items={items}
        what="floating addresses"
        text={({ metadata, status }) =>
          [
            metadata?.name,
            status?.pool,
            ...(status?.nodes ?? []),
            ...(status?.users ?? []).map(({ name }) => name),
          ].join(" ")
        }
      >
        {(shown) => (
          <div className="table-box">
            <table className="table cards" aria-label="Floating addresses">
              <thead>
                <tr>
                  <th>Address</th>
                  <th>Pool</th>
                  <th>Used by</th>
                  <th>Owner</th>
                  <th>Last move</th>
                  <th>State</th>
                  <th>
                    <span className="hidden-text">Actions</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {shown.map((address) => (
                  <Row
                    key={address.metadata?.name}
                    address={address}
                    holders={holders?.[address.metadata?.name ?? ""]}
                  />
                ))}
              </tbody>
            </table>
          </div>
        )}
      </Listing>
    </Card>
  );
}

/** `holders` are those that a node without a leader knows from heartbeats. */
function Row({ address, holders }: { address: FloatingAddress; holders: string[] | undefined }) {
  const { metadata, status } = address;
  const users = (status?.users ?? []).map((user) =>
    user.namespace
      ? `${user.kind} ${user.namespace}/${user.name}`
      : user.kind === "NAT"
        ? "NAT (source address)"
        : user.kind,
  );
  const failed = status?.conditions?.find((condition) => condition.status !== "True");
  const move = status?.lastMove;
  return (
    <tr>
      <td className="mono">{metadata?.name}</td>
      <td data-label="Pool">{status?.pool}</td>
      <td data-label="Used by">{users.join(", ")}</td>
      <td className="wraps" data-label="Owner">
        {(holders ?? status?.nodes)?.join(", ") || "none"}
        {status?.home && (
          <span className="quiet" title="The node that allocates this address’s NAT ports">
            {" "}
            (home: {status.home})
          </span>
        )}
      </td>
      <td data-label="Last move">
        {move ? `${moment(move.time)}, ${move.reason}${move.from ? ` (from ${move.from})` : ""}` : "never"}
        {move?.report && (
          <div className="small quiet">
            unserved {move.report.unservedMilliseconds ?? "?"} ms, {move.report.resumedSessions ?? 0} resumed,{" "}
            {move.report.unconfirmedSessions ? `${move.report.unconfirmedSessions} unconfirmed, ` : ""}
            {move.report.lostConnections ?? "?"} lost
            {move.report.resetConnections ? `, ${move.report.resetConnections} reset` : ""}
          </div>
        )}
      </td>
      <td>
        {failed ? (
          <>
            <Badge tone={failed.type === "Announced" && failed.status === "False" ? "bad" : "warn"}>
              {failed.reason}
            </Badge>{" "}
            <Message text={failed.message} />
            {status?.hook?.state === "Failed" && <div className="quiet mono">{status.hook.lastError}</div>}
          </>
        ) : (
          <Badge tone="good">{status?.announce === "None" ? "external" : "announced"}</Badge>
        )}
      </td>
      <td className="num">
        <MoveAddress address={address} />
      </td>
    </tr>
  );
}
