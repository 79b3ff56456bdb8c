// Moves a floating address to another node.
import { useState } from "react";
import { type Options, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { FloatingAddress } from "../api/types";
import { useMay } from "../state/rights";
import { word } from "../state/shell";
import { ActionDialog } from "./dialog";

export function MoveAddress({ address: { metadata, status } }: { address: FloatingAddress }) {
  const [to, setTo] = useState<string>();
  const name = metadata?.name ?? "";
  const successors = status?.successors ?? [];
  if (!useMay("patch", resources.floatingAddress) || !status?.owner || successors.length === 0) return null;
  const text = { type: "application/merge-patch+json", content: JSON.stringify({ spec: { moveTo: to } }) };
  const move = (options?: Options) => ask(path(resources.floatingAddress, name), { ...options, method: "PATCH", text });
  return (
    <>
      <button type="button" className="button tiny" onClick={() => setTo(successors[0])} aria-label={`Move ${name}`}>
        Move
      </button>
      {to && (
        <ActionDialog
          title={`Move ${name} from ${status.owner}`}
          verb="Move the address"
          dryKey={["move", name, to]}
          dry={(signal) => move({ query: { dryRun: "All" }, signal })}
          act={() => move()}
          done={`${name} is moving to ${to}`}
          command={`guideway address move ${word(name)} --to ${word(to)}`}
          onClose={() => setTo(undefined)}
        >
          <label className="row">
            New owner
            <select className="input" value={to} onChange={(event) => setTo(event.target.value)}>
              {successors.map((node) => (
                <option key={node}>{node}</option>
              ))}
            </select>
          </label>
        </ActionDialog>
      )}
    </>
  );
}
