// Banning the client of a session.
import { useState } from "react";
import { ask } from "../api/http";
import { apiVersion, collection, resources } from "../api/resources";
import { useMay } from "../state/rights";
import { ActionDialog } from "./dialog";

/** In seconds; 0 is permanent. */
const DURATIONS = { "10 minutes": 600, "1 hour": 3600, "1 day": 86_400, "1 week": 604_800, "Until unbanned": 0 };

/** `client` is an address with a port. */
export function BanClient({ client }: { client: string }) {
  const [open, setOpen] = useState(false);
  if (!useMay("create", resources.ban)) return null;
  const address = client.replace(/:\d+$/, "").replace(/^\[|(%.*)?\]$/g, "");
  return (
    <>
      <button type="button" className="button danger" onClick={() => setOpen(true)}>
        Ban client
      </button>
      {open && <BanDialog address={address} onClose={() => setOpen(false)} />}
    </>
  );
}

function BanDialog({ address, onClose }: { address: string; onClose: () => void }) {
  const [seconds, setSeconds] = useState(DURATIONS["1 hour"]);
  const [closeSessions, setCloseSessions] = useState(true);
  // Built for each request, so that the duration counts from the confirmation.
  const manifest = () => ({
    apiVersion: apiVersion(resources.ban),
    kind: resources.ban.kind,
    metadata: { generateName: `dashboard-${address.replace(/[.:]/g, "-")}-` },
    spec: { cidrs: [address], closeSessions, ...(seconds > 0 && { until: new Date(Date.now() + seconds * 1000).toISOString() }) },
  });
  const sessions = closeSessions ? "Its open sessions are closed with the reason banned." : "Its open sessions stay.";
  return (
    <ActionDialog
      title={`Ban ${address}`}
      verb="Confirm ban"
      danger
      dryKey={["ban", address, seconds, closeSessions]}
      dry={(signal) => ask(collection(resources.ban), { method: "POST", body: manifest(), query: { dryRun: "All" }, signal })}
      act={() => ask(collection(resources.ban), { method: "POST", body: manifest() })}
      done={`Banned ${address}`}
      quiet={`Every Gateway refuses new sessions from ${address}. ${sessions}`}
      onClose={onClose}
    >
      <label className="row">
        <span>Duration</span>
        <select className="input" value={seconds} onChange={(event) => setSeconds(Number(event.target.value))}>
          {Object.entries(DURATIONS).map(([label, value]) => (
            <option key={label} value={value}>
              {label}
            </option>
          ))}
        </select>
      </label>
      <label className="row">
        <input type="checkbox" checked={closeSessions} onChange={(event) => setCloseSessions(event.target.checked)} />
        Close its open sessions
      </label>
      <p className="small quiet">
        To lift the ban early, run <code>guideway unban {address}</code>.
      </p>
    </ActionDialog>
  );
}
