// Deleting an object, for who may.
import { useState } from "react";
import { ask } from "../api/http";
import { type Resource, path } from "../api/resources";
import { useMay } from "../state/rights";
import { ActionDialog } from "./dialog";
import { onObject } from "../state/shell";

export function Delete({ resource, name = "", namespace, onDeleted }: { resource: Resource; name: string | undefined; namespace: string | undefined; onDeleted?: () => void }) {
  const [open, setOpen] = useState(false);
  const may = useMay("delete", resource, namespace);
  if (!may) return null;
  const at = path(resource, name, namespace);
  const act = async () => {
    await ask(at, { method: "DELETE" });
    onDeleted?.();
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
          dry={(signal) => ask(at, { method: "DELETE", query: { dryRun: "All" }, signal })}
          act={act}
          done={`${resource.kind} ${name} deleted`}
          command={onObject("delete", resource.plural, name, namespace)}
          onClose={() => setOpen(false)}
        />
      )}
    </>
  );
}
