// Deleting an object, for who may.
import { useState } from "react";
import { dryRun, submitChangeSet, submitService } from "../api/changes";
import { type Resource, apiVersion, path, resources } from "../api/resources";
import { useMay } from "../state/rights";
import { ConfirmWithin } from "./confirm-within";
import { ActionDialog } from "./dialog";
import { onObject } from "../state/shell";

/** Deletes every object of a service that `guideway expose` or the form has created. */
export function DeleteService({ name, namespace }: { name: string; namespace: string }) {
  const [open, setOpen] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  if (!useMay("delete", resources.gateway, namespace)) return null;
  return (
    <>
      <button type="button" className="button quiet tiny" onClick={() => setOpen(true)} aria-label={`Delete service ${name}`}>
        Delete
      </button>
      {open && (
        <ActionDialog
          title={`Delete service ${namespace}/${name}`}
          verb="Delete"
          danger
          dryKey={["delete-service", namespace, name]}
          dry={(signal) => submitService(namespace, name, undefined, dryRun(signal))}
          act={() => submitService(namespace, name, undefined, { query: { confirmWithin } })}
          done={`Service ${name} deleted`}
          command={onObject("delete", resources.exposedService.plural, name, namespace)}
          onClose={() => setOpen(false)}
        >
          <p>This deletes its routes, its Gateway and its Backend in one change, with the policies, Drains and Bans that apply only to them.</p>
          <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
        </ActionDialog>
      )}
    </>
  );
}

export function Delete({ resource, name = "", namespace, onDeleted }: { resource: Resource; name: string | undefined; namespace: string | undefined; onDeleted?: () => void }) {
  const [open, setOpen] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  const may = useMay("delete", resource, namespace);
  if (!may) return null;
  const at = path(resource, name, namespace);
  const deletions = [{ apiVersion: apiVersion(resource), kind: resource.kind, metadata: { name, namespace } }];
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
          dryKey={["delete", at]}
          dry={(signal) => submitChangeSet({ deletions }, namespace, dryRun(signal))}
          act={act}
          done={`${resource.kind} ${name} deleted`}
          command={onObject("delete", resource.plural, name, namespace)}
          onClose={() => setOpen(false)}
        >
          <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} />
        </ActionDialog>
      )}
    </>
  );
}
