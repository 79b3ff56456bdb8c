// Deleting an object, for who may.
import { useState } from "react";
import { dryRun, submitChangeSet } from "../api/changes";
import { type Resource, apiVersion, path, resources } from "../api/resources";
import { useMay } from "../state/rights";
import { serviceEdit, writeService } from "../state/service-edit";
import { ConfirmWithin } from "./confirm-within";
import { ActionDialog } from "./dialog";
import { OpenedService } from "./opened-service";
import { onObject } from "../state/shell";

/** Deletes every object of a service that `guideway expose` or the form has created. */
export function DeleteService({ name, namespace }: { name: string; namespace: string }) {
  const [open, setOpen] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  if (!useMay("delete", resources.exposedService, namespace, undefined, name)) return null;
  const title = `Delete service ${namespace}/${name}`;
  return (
    <>
      <button type="button" className="button quiet tiny" onClick={() => setOpen(true)} aria-label={`Delete service ${name}`}>
        Delete
      </button>
      {open && (
        <OpenedService service={{ namespace, name }} title={title} onClose={() => setOpen(false)}>
          {(opened) => (
            <ActionDialog
              title={title}
              verb="Delete"
              danger
              dryKey={["delete-service", namespace, name]}
              dry={(signal) => writeService(serviceEdit(opened, undefined), dryRun(signal))}
              act={() => writeService(serviceEdit(opened, undefined), { query: { confirmWithin } })}
              done={`Service ${name} deleted`}
              command={onObject("delete", resources.exposedService.plural, name, namespace)}
              onClose={() => setOpen(false)}
            >
              <p>This deletes its routes, its Gateway and its Backend in one change, with the policies, Drains and Bans that apply only to them.</p>
              <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
            </ActionDialog>
          )}
        </OpenedService>
      )}
    </>
  );
}

/** An object that is of no use without the deleted one, unless it is shared. */
interface Related {
  resource: Resource;
  name: string;
  namespace: string | undefined;
  isShared: boolean;
}

const labelOf = ({ resource, name, namespace }: Related): string => `${resource.kind} ${namespace}/${name}`;

function RelatedChoice({ one, isChosen, choose }: { one: Related; isChosen: boolean; choose: (isChosen: boolean) => void }) {
  const may = useMay("delete", one.resource, one.namespace);
  const effect = one.resource === resources.gateway ? ", and keeps its ports open" : "";
  if (one.isShared || !may) return <p className="quiet">{`${labelOf(one)} stays${one.isShared ? " for other routes" : ""}${effect}.`}</p>;
  return (
    <label className="row">
      <input type="checkbox" checked={isChosen} onChange={(event) => choose(event.target.checked)} />
      {`Delete ${labelOf(one)} too. Otherwise it stays${effect}.`}
    </label>
  );
}

export function Delete({ resource, name = "", namespace, related = [], onDeleted }: { resource: Resource; name: string | undefined; namespace: string | undefined; related?: Related[]; onDeleted?: () => void }) {
  const [open, setOpen] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  const [chosen, setChosen] = useState<string[]>([]);
  const may = useMay("delete", resource, namespace);
  if (!may) return null;
  const at = path(resource, name, namespace);
  const all = [{ resource, name, namespace }, ...related.filter((one) => chosen.includes(labelOf(one)))];
  const deletions = all.map((one) => ({ apiVersion: apiVersion(one.resource), kind: one.resource.kind, metadata: { name: one.name, namespace: one.namespace } }));
  const act = async () => {
    const result = await submitChangeSet({ deletions, confirmWithin }, namespace);
    onDeleted?.();
    return result;
  };
  return (
    <>
      <button type="button" className="button quiet tiny" onClick={() => setOpen(true)} aria-label={`Delete ${resource.kind} ${name}`}>
        Delete
      </button>
      {open && (
        <ActionDialog
          title={`Delete ${resource.kind} ${namespace ? `${namespace}/` : ""}${name}`}
          verb="Delete"
          danger
          dryKey={["delete", at, chosen]}
          dry={(signal) => submitChangeSet({ deletions }, namespace, dryRun(signal))}
          act={act}
          done={`${resource.kind} ${name} deleted`}
          command={all.map((one) => onObject("delete", one.resource.plural, one.name, one.namespace)).join("\n")}
          onClose={() => setOpen(false)}
        >
          {related.map((one) => (
            <RelatedChoice key={labelOf(one)} one={one} isChosen={chosen.includes(labelOf(one))} choose={(is) => setChosen(is ? [...chosen, labelOf(one)] : chosen.filter((other) => other !== labelOf(one)))} />
          ))}
          <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
        </ActionDialog>
      )}
    </>
  );
}
