// What has happened in the cluster, and what users did.
import { useState } from "react";
import { Card, Empty, Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { Timeline } from "../parts/timeline";
import { counted } from "../state/format";
import { useEvents } from "../state/live";
import { useNamespace } from "../state/objects";
import { toTold } from "./cluster";
import { scope } from "../state/shell";

const MOST = 500;

export function EventsPage() {
  const namespace = useNamespace();
  const events = useEvents(namespace);
  const [text, setText] = useState("");
  const told = (events.data?.items ?? []).map(toTold);
  const found = told.filter((one) => `${one.title} ${one.text}`.toLowerCase().includes(text.toLowerCase()));
  return (
    <>
      <PageHead
        title="Events"
        lead="Each node keeps its last 1,024 cluster events and user actions since it started. The audit log has every write, session close, denied request and sign-in."
        command={`kubectl get events ${scope(namespace)}`}
      >
        <input className="input" type="search" placeholder="Search" aria-label="Search events" value={text} onChange={(event) => setText(event.target.value)} />
      </PageHead>
      <Fault error={events.error} what="Failed to load events." />
      <Warnings texts={events.data?.warnings ?? []} />
      {events.isPending && <Loading what="events" />}
      {events.data && (
        <Card title={`${counted(found.length, "event")}${found.length > MOST ? `, showing the newest ${MOST}` : ""}`} flush>
          {found.length === 0 ? <Empty title="No matching events">Node changes, table updates, drains and closed sessions appear here.</Empty> : <Timeline told={found} most={MOST} />}
        </Card>
      )}
    </>
  );
}
