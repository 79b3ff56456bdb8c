// Banning a client.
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

/**
 * Ban buttons for the rows of a live list, and their dialog, which outlives a row. `button` returns nothing for a role that may not ban.
 * The dialog offers to limit the ban to `gateways`, given as `namespace/name`.
 */
export function useBanDialog(gateways: string[] = []) {
  const [address, setAddress] = useState<string>();
  const may = useMay("create", resources.ban);
  const button = (client: string) =>
    may && (
      <button
        type="button"
        className="button tiny"
        disabled={client === ""}
        onClick={() => setAddress(client)}
        aria-label={`Ban ${client}`}
      >
        Ban…
      </button>
    );
  return {
    button,
    dialog: address && (
      <BanDialog address={address} gateways={[...new Set(gateways)]} onClose={() => setAddress(undefined)} />
    ),
  };
}

function BanDialog({ address, gateways = [], onClose }: { address: string; gateways?: string[]; onClose: () => void }) {
  const [everywhere, setEverywhere] = useState(gateways.length === 0);
  const [seconds, setSeconds] = useState(DURATIONS["1 hour"]);
  const [closeSessions, setCloseSessions] = useState(true);
  const references = gateways.map((key) => ({ namespace: key.split("/")[0], name: key.split("/")[1] }));
  // Built for each request, so that the duration counts from the confirmation.
  const manifest = () => ({
    apiVersion: apiVersion(resources.ban),
    kind: resources.ban.kind,
    metadata: { generateName: `dashboard-${address.toLowerCase().replace(/[^0-9a-f]/g, "-")}-` },
    spec: {
      cidrs: [address],
      closeSessions,
      ...(!everywhere && { gateways: references }),
      ...(seconds > 0 && { until: new Date(Date.now() + seconds * 1000).toISOString() }),
    },
  });
  const sessions = closeSessions ? "Its open sessions are closed with the reason banned." : "Its open sessions stay.";
  return (
    <ActionDialog
      title={`Ban ${address}`}
      verb="Confirm ban"
      danger
      dryKey={["ban", address, seconds, closeSessions, everywhere]}
      dry={(signal) =>
        ask(collection(resources.ban), { method: "POST", body: manifest(), query: { dryRun: "All" }, signal })
      }
      act={() => ask(collection(resources.ban), { method: "POST", body: manifest() })}
      done={`Banned ${address}`}
      quiet={`${everywhere ? "Every Gateway" : `Every listener of ${gateways.join(", ")}`} refuses new sessions from ${address}. ${sessions}`}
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
      {gateways.length > 0 && (
        <label className="row">
          <input type="checkbox" checked={everywhere} onChange={(event) => setEverywhere(event.target.checked)} />
          Ban it on all Gateways
        </label>
      )}
      <p className="small quiet">
        You can lift it early under <a href="#/bans">Bans</a>.
      </p>
    </ActionDialog>
  );
}
