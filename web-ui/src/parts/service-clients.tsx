// A service's clients, by their number of active sessions.
import { count, rate } from "../state/format";
import { bySessions, merged, passing } from "../state/groups";
import { useGroups } from "../state/live";
import { formatPlace } from "../state/route";
import { type Service, sessionFilterOf } from "../state/services";
import { groupsOf } from "../state/topology";
import { useBanDialog } from "./ban";
import { Card, Fault, Warnings } from "./basics";
import { Listing } from "./listing";
import { Table } from "./table";

const PAGE_SIZE = 5;

export function ServiceClients({ service }: { service: Service }) {
  const { data, error } = useGroups({
    by: ["route", "client", "protocol", "listener"],
    namespace: service.route.metadata?.namespace,
    fieldSelector: `spec.route=${service.name}`,
  });
  const clients = bySessions(merged(groupsOf(service, data?.items ?? []), "client"));
  const { button, dialog } = useBanDialog(service.frontends.map(({ gateway }) => gateway.key));
  return (
    <Card title="Busiest clients" flush>
      <Fault error={error} what="Failed to load the clients." />
      <Warnings texts={data?.warnings ?? []} />
      {data && clients.length === 0 && <p className="none quiet">No active sessions.</p>}
      {clients.length > 0 && (
        <Listing items={clients} what="clients" text={({ spec }) => spec?.client ?? ""} size={PAGE_SIZE}>
          {(shown) => (
            <Table
              label="Busiest clients"
              headings={["Client", "Sessions", "Throughput", ""]}
              numeric={["Sessions", "Throughput"]}
            >
              {shown.map((group) => {
                const client = group.spec?.client ?? "";
                return (
                  <tr key={client}>
                    <td className="mono wraps">
                      <a href={formatPlace(["sessions"], { filter: `${sessionFilterOf(service)} client=${client}` })}>
                        {client}
                      </a>
                    </td>
                    <td className="num" data-label="Sessions">
                      {count(group.status?.sessions)}
                    </td>
                    <td className="num" data-label="Throughput">
                      {rate(passing(group))}
                    </td>
                    <td className="num">{button(client)}</td>
                  </tr>
                );
              })}
            </Table>
          )}
        </Listing>
      )}
      {dialog}
    </Card>
  );
}
