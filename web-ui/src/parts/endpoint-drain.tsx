// Draining one endpoint, and undoing that.
import { useState } from "react";
import { type Options, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { Drain } from "../api/types";
import { useMay } from "../state/rights";
import { within, word } from "../state/shell";
import { socket } from "../state/topology";
import { ActionDialog } from "./dialog";
import { useDrainOptions } from "./drain-options";

export const drainOfEndpoint = (drains: Drain[], endpoint: string): Drain | undefined =>
  drains.find((drain) => {
    const target = drain.spec?.target?.endpoint;
    return target !== undefined && target !== null && socket(target.ip, target.port) === endpoint;
  });

/** `drained` is the endpoint or the server that a drain names. Who may drain in all namespaces does so, and anybody else in `namespace`. */
export function EndpointDrain({ endpoint, namespace, drained }: { endpoint: string; namespace: string | undefined; drained: string | undefined }) {
  // What the dialog is about stays as it was opened, whatever others begin and end meanwhile.
  const [opened, setOpened] = useState<{ drained: string | undefined }>();
  const options = useDrainOptions("endpoint");
  const mayEverywhere = useMay(drained ? "delete" : "create", resources.drain);
  const mayHere = useMay(drained ? "delete" : "update", resources.server, namespace, "drain");
  if (!opened && (mayEverywhere === undefined || !(mayEverywhere || mayHere))) return null;
  const [name, place] = [opened?.drained ?? endpoint, mayEverywhere ? undefined : namespace];
  const request = (more: Options = {}) => ask(`${path(resources.server, name, place)}/drain`, { ...(opened?.drained ? { method: "DELETE" } : { method: "PUT", body: options.spec }), ...more });
  const shared = { dry: (signal: AbortSignal) => request({ query: { dryRun: "All" }, signal }), act: () => request(), onClose: () => setOpened(undefined) };
  return (
    <>
      <button type="button" className="button tiny" onClick={() => setOpened({ drained })} aria-label={`${drained ? "End drain of" : "Drain"} ${endpoint}`}>
        {drained ? "End drain" : "Drain"}
      </button>
      {opened && !opened.drained && (
        <ActionDialog title={`Drain ${name}`} verb="Drain the endpoint" dryKey={["drain", name, options.flags]} done={`${name} is being drained`} command={`guideway drain ${word(name)}${within(place)}${options.flags}`} {...shared}>
          <p>The endpoint gets no new sessions from any route{place && ` in ${place}`}. Existing sessions continue until they end.</p>
          {options.fields}
        </ActionDialog>
      )}
      {opened?.drained && <ActionDialog title={`End the drain of ${name}`} verb="End the drain" dryKey={["undrain", name]} done={`${name} accepts new sessions again`} command={`guideway undrain ${word(name)}${within(place)}`} {...shared} />}
    </>
  );
}
