// Active sessions summed by client, endpoint, route, node or listener.
import type { ReactNode } from "react";
import type { SessionGroup } from "../api/types";
import { bytes, count, counted, moment, rate } from "../state/format";
import type { Common } from "../state/groups";
import { useGroups } from "../state/live";
import { useNamespace } from "../state/objects";
import { formatPlace, replaceQuery, usePlace } from "../state/route";
import { useListenerLabels } from "../state/services";
import { useBanDialog } from "./ban";
import { Card, Fault, Loading, Segments, Warnings } from "./basics";
import { Endpoint } from "./endpoint";
import { Listing } from "./listing";
import { Table } from "./table";

const NUMERIC = ["Sessions", "From clients", "From endpoints", "Bytes"];

const RANKS = [
  { value: "", text: "most sessions" },
  { value: "throughput", text: "most throughput" },
] as const;

function filterOf(by: Common, value: string): string {
  const [namespace, gateway, listener] = value.split("/");
  return by === "listener" ? `listener=${listener} gateway=${namespace}/${gateway}` : `${by}=${value}`;
}

/** `empty` is shown if there is no group. */
export function SessionGroups({
  by,
  fieldSelector,
  paused,
  empty,
}: {
  by: Common;
  fieldSelector: string;
  paused: boolean;
  empty: ReactNode;
}) {
  const { query } = usePlace();
  const rank = query.get("rank") === "throughput" ? "throughput" : "";
  const namespace = useNamespace();
  const { data, error, isPending } = useGroups({
    by: [by],
    rank: rank || "sessions",
    namespace,
    fieldSelector,
    paused,
  });
  const listenerLabel = useListenerLabels();
  const { button, dialog } = useBanDialog();
  if (isPending) return <Loading what="groups" />;
  if (!data) return <Fault error={error} what="Failed to load session totals." />;
  const groups = data.items;
  const actions = (
    <>
      <span className="small quiet">as of {moment(data.at)}</span>
      <Segments
        label="Sort by"
        options={RANKS}
        value={rank}
        onChange={(value) => replaceQuery({ rank: value, page: undefined })}
      />
    </>
  );
  const row = ({ spec, status }: SessionGroup) => {
    const value = spec?.[by] ?? "";
    return (
      <tr key={value}>
        <td className={by === "route" || by === "node" ? "wraps" : "mono wraps"}>
          {value ? (
            <a
              href={formatPlace(["sessions"], { filter: `${query.get("filter") ?? ""} ${filterOf(by, value)}`.trim() })}
            >
              {by === "listener" ? listenerLabel(value) : by === "endpoint" ? <Endpoint address={value} /> : value}
            </a>
          ) : (
            <span className="quiet">unknown</span>
          )}
        </td>
        <td className="num" data-label="Sessions">
          {count(status?.sessions)}
        </td>
        <td className="num" data-label="From clients">
          {rate(status?.rates?.bytesFromClient)}
        </td>
        <td className="num" data-label="From endpoints">
          {rate(status?.rates?.bytesFromEndpoint)}
        </td>
        <td className="num" data-label="Bytes">
          {bytes((status?.bytesFromClient ?? 0) + (status?.bytesFromEndpoint ?? 0))}
        </td>
        {by === "client" && <td className="num">{button(value)}</td>}
      </tr>
    );
  };
  return (
    <>
      <Fault error={error} what="Failed to load session totals." />
      <Warnings texts={data.warnings} />
      <Card title={`${counted(groups.length, "group")} by ${by}`} actions={actions} flush>
        {groups.length === 0 ? (
          empty
        ) : (
          <Listing items={groups} what="groups" main>
            {(shown) => (
              <Table
                label="Session groups"
                headings={[by.charAt(0).toUpperCase() + by.slice(1), ...NUMERIC, ...(by === "client" ? [""] : [])]}
                numeric={NUMERIC}
              >
                {shown.map(row)}
              </Table>
            )}
          </Listing>
        )}
      </Card>
      {dialog}
    </>
  );
}
