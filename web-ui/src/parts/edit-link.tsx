// Opens an object in the YAML editor, or a service in its form, if the user may update it. The editor only shows a part.
import { type Resource, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { ownerOf } from "../state/owner";
import { useMay } from "../state/rights";
import { formatPlace } from "../state/route";

export function EditLink({ thing, resource }: { thing: Thing; resource: Resource }) {
  const { name, namespace } = thing.metadata ?? {};
  const may = useMay("update", resource, namespace);
  if (!may) return null;
  return (
    <a className="button quiet tiny" href={formatPlace(["apply"], { kind: resource.kind, namespace, name })}>
      {ownerOf(thing) ? "View" : "Edit"}
    </a>
  );
}

export function EditService({ name, namespace }: { name: string; namespace: string }) {
  if (!useMay("patch", resources.exposedService, namespace, undefined, name)) return null;
  return (
    <a className="button quiet tiny" href={formatPlace(["expose", namespace, name])}>
      Edit
    </a>
  );
}
