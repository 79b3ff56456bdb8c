// What has happened, the newest first.
import type { Event } from "../api/types";
import { moment } from "../state/format";
import { Message } from "./message";

export interface Told {
  key: string;
  at: string;
  tone: "good" | "warn" | "info";
  title: string;
  text: string;
}

export function toTold(event: Event): Told {
  const about = event.involvedObject;
  return {
    key: event.metadata?.uid ?? "",
    at: event.lastTimestamp ?? "",
    tone: event.type === "Warning" ? "warn" : ["LeaderElected", "NodeLive"].includes(event.reason ?? "") ? "good" : "info",
    title: [event.reason === "TablesActive" ? "Balancing changed" : event.reason, about?.kind && `${about.kind} ${about.namespace ? `${about.namespace}/` : ""}${about.name ?? ""}`].filter(Boolean).join(" · "),
    text: `${event.message ?? ""}${(event.count ?? 1) > 1 && event.reason !== "SessionsClosed" ? ` (${event.count} times)` : ""}`,
  };
}

export function Timeline({ told, most }: { told: Told[]; most: number }) {
  const newest = [...told].sort((one, other) => other.at.localeCompare(one.at)).slice(0, most);
  return (
    <ol className="timeline" tabIndex={0}>
      {newest.map((one) => (
        <li key={one.key}>
          <span className={`dot ${one.tone}`} />
          <div>
            <div className="row tight">
              <strong className="grow">{one.title}</strong>
              <time className="small quiet nowrap" dateTime={one.at}>
                {moment(one.at)}
              </time>
            </div>
            <div className="small quiet">
              <Message text={one.text} />
            </div>
          </div>
        </li>
      ))}
    </ol>
  );
}
