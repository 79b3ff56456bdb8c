// Lists Bans, and adds and lifts them.
import { useState } from "react";
import { dryRun } from "../api/changes";
import { type Options, ask } from "../api/http";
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
      {lifted && <LiftDialog ban={lifted} others={overlapping(lifted, items)} onClose={() => setLifted(undefined)} />}
    </Card>
  );
}

/** The other Bans that refuse some of a Ban's clients on one of its Gateways. */
function overlapping(ban: Ban, all: Ban[]): Ban[] {
  const covers = (cidr: string, other: string) => holds(cidr, other.split("/")[0] ?? "");
  const sharesGateway = (other: Ban) =>
    [ban, other].some((one) => gatewaysOf(one).length === 0) ||
    gatewaysOf(other).some((key) => gatewaysOf(ban).includes(key));
  // A blocklist is compared by the entries that its row names.
  const own = ban.spec.cidrs.slice(0, MAX_NAMED);
  const sharesClient = ({ spec }: Ban) =>
    spec.cidrs.some((cidr) => own.some((one) => covers(cidr, one) || covers(one, cidr)));
  return all.filter(
    (other) => other.metadata.name !== ban.metadata.name && sharesGateway(other) && sharesClient(other),
  );
}

function LiftDialog({ ban, others, onClose }: { ban: Ban; others: Ban[]; onClose: () => void }) {
  const name = ban.metadata.name ?? "";
  const warnings = others.map((other) => `The Ban ${other.metadata.name} still refuses ${clientsOf(other)}.`);
  const remove = async (options: Options = {}) => {
    const answer = await ask(path(resources.ban, name), { ...options, method: "DELETE" });
    return { warnings: [...warnings, ...answer.warnings] };
  };
  return (
    <ActionDialog
      title={`Lift the ban of ${clientsOf(ban)}`}
      verb="Lift the ban"
      dryKey={["unban", name]}
      dry={(signal) => remove(dryRun(signal))}
      act={remove}
      done={
        others.length > 0 ? `Deleted the Ban ${name}, but another still applies` : `Lifted the ban of ${clientsOf(ban)}`
      }
      quiet={`Deletes the Ban ${name}. Its clients can connect again.`}
      command={onObject("delete", "ban", name)}
      onClose={onClose}
    />
  );
}
