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
        lead="Each node keeps the last 1,024 of what has happened since it started, and of what users did through it. Every write, close, refusal and sign-in is in the audit log."
        command={`kubectl get events ${scope(namespace)}`}
      >
        <input className="input" type="search" placeholder="Find" aria-label="Find events" value={text} onChange={(event) => setText(event.target.value)} />
      </PageHead>
      <Fault error={events.error} what="Events could not be read." />
      <Warnings texts={events.data?.warnings ?? []} />
      {events.isPending && <Loading what="events" />}
      {events.data && (
        <Card title={`${counted(found.length, "event")}${found.length > MOST ? `, the newest ${MOST} of them here` : ""}`} flush>
          {found.length === 0 ? <Empty title="Nothing like that has happened">Nodes that come and go, new tables, drains and closed sessions are told here.</Empty> : <Timeline told={found} most={MOST} />}
        </Card>
      )}
    </>
  );
}
