// Lists Bans, and adds and lifts them.
import { useState } from "react";
import { ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { Ban } from "../api/types";
import { moment } from "../state/format";
import { holds } from "../state/network";
import { useObjects } from "../state/objects";
import { useMay } from "../state/rights";
import { onObject } from "../state/shell";
import { useBanDialog } from "./ban";
import { Card, Fault, Loading } from "./basics";
import { ActionDialog } from "./dialog";
import { Listing } from "./listing";
import { Table } from "./table";

/** CIDRs that a row names; the others are counted, and the search covers all. */
const MAX_NAMED = 3;
const SERVICE_PAGE_SIZE = 5;

const gatewaysOf = ({ spec }: Ban): string[] =>
  (spec.gateways ?? []).map(({ namespace, name }) => `${namespace}/${name}`);
const clientsOf = ({ spec: { cidrs } }: Ban): string =>
  cidrs.slice(0, MAX_NAMED).join(", ") + (cidrs.length > MAX_NAMED ? ` and ${cidrs.length - MAX_NAMED} more` : "");
const searchText = (ban: Ban): string => [ban.metadata.name, ...gatewaysOf(ban), ban.spec.cidrs.join(" ")].join(" ");

/** With `gateways`, only the Bans that apply to one of them, and nothing for a role that may not list Bans. */
export function Bans({ gateways }: { gateways?: string[] }) {
  const { items, state, error } = useObjects<Ban>(resources.ban);
  const [lifted, setLifted] = useState<Ban>();
  const [address, setAddress] = useState("");
  const { button, dialog } = useBanDialog(gateways?.filter((key) => !key.includes(":")));
  const mayLift = useMay("delete", resources.ban);
  if (gateways && state === "refused") return null;
  const bans = items.filter(
    (ban) => !gateways || gatewaysOf(ban).length === 0 || gatewaysOf(ban).some((key) => gateways.includes(key)),
  );
  const add = button(address.trim());
  const form = add && (
    <>
      <input
        className="input"
        aria-label="Address or CIDR to ban"
        placeholder="Address or CIDR"
        value={address}
        onChange={(event) => setAddress(event.target.value)}
      />
      {add}
    </>
  );
  return (
    <Card title="Banned clients" actions={form} flush>
      <Fault error={error} what="Failed to list Bans." />
      {state === "loading" && !error && <Loading what="Bans" />}
      {state === "live" && bans.length === 0 && <p className="none quiet">No client is banned.</p>}
      {bans.length > 0 && (
        <Listing
          items={bans}
          what="bans"
          text={searchText}
          covers={({ spec }, word) => spec.cidrs.some((cidr) => holds(cidr, word))}
          {...(gateways ? { size: SERVICE_PAGE_SIZE } : { main: true })}
        >
          {(shown) => (
            <Table label="Banned clients" headings={["Clients", "Gateways", "Until", ""]}>
              {shown.map((ban) => (
                <tr key={ban.metadata.name}>
                  <td className="mono wraps">{clientsOf(ban)}</td>
                  <td data-label="Gateways">{gatewaysOf(ban).join(", ") || "all"}</td>
                  <td data-label="Until">{ban.spec.until ? moment(ban.spec.until) : "no end"}</td>
                  <td className="num">
                    {mayLift && (
                      <button
                        type="button"
                        className="button tiny"
                        onClick={() => setLifted(ban)}
                        aria-label={`Lift the ban of ${clientsOf(ban)}`}
                      >
                        Lift…
                      </button>
                    )}
                  </td>
                </tr>
              ))}
            </Table>
          )}
        </Listing>
      )}
      {dialog}
      {lifted && <LiftDialog ban={lifted} onClose={() => setLifted(undefined)} />}
    </Card>
  );
}

function LiftDialog({ ban, onClose }: { ban: Ban; onClose: () => void }) {
  const name = ban.metadata.name ?? "";
  return (
    <ActionDialog
      title={`Lift the ban of ${clientsOf(ban)}`}
      verb="Lift the ban"
      dryKey={["unban", name]}
      dry={(signal) => ask(path(resources.ban, name), { method: "DELETE", query: { dryRun: "All" }, signal })}
      act={() => ask(path(resources.ban, name), { method: "DELETE" })}
      done={`Lifted the ban of ${clientsOf(ban)}`}
      quiet={`Deletes the Ban ${name}. Its clients can connect again, unless another Ban covers them.`}
      command={onObject("delete", "ban", name)}
      onClose={onClose}
    />
  );
}
