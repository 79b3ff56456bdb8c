// What has happened in the cluster, and what users did.
import { Card, Empty, Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { Listing } from "../parts/listing";
import { Timeline, toTold } from "../parts/timeline";
import { counted } from "../state/format";
import { useEvents } from "../state/live";
import { useNamespace } from "../state/objects";
import { scope } from "../state/shell";

const PAGE_SIZE = 50;

export function EventsPage() {
  const namespace = useNamespace();
  const events = useEvents(namespace);
  const told = (events.data?.items ?? []).map(toTold).sort((one, other) => other.at.localeCompare(one.at));
  return (
    <>
      <PageHead
        title="Events"
        lead="Each node keeps its last 1,024 cluster events and user actions since it started. The audit log has every write, session close, denied request and sign-in."
        command={`guideway get events ${scope(namespace)}`}
      />
      <Fault error={events.error} what="Failed to load events." />
      <Warnings texts={events.data?.warnings ?? []} />
      {events.isPending && <Loading what="events" />}
      {events.data && (
        <Card title={counted(told.length, "event")} flush>
          {told.length === 0 && <Empty title="No events">Node changes, table updates, drains and closed sessions appear here.</Empty>}
          <Listing items={told} what="events" text={({ title, text }) => `${title} ${text}`} size={PAGE_SIZE} main>
            {(shown) => <Timeline told={shown} most={PAGE_SIZE} />}
          </Listing>
        </Card>
      )}
    </>
  );
}
