// A policy form for one object: its fields, the dry run and the write.
import { useMutation, useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useMemo, useState } from "react";
import { useAllowed } from "../state/effective-policy";
import { FORWARDING_MODES, forwardingModesOf } from "../state/expose-form";
import { EDITOR, apply, attempt, withSpec } from "../state/manifests";
import { FORMS, type FormName } from "../state/policy-forms";
import type { Edit } from "../state/policy-targets";
import { type Field, readFields, shownFields, writeFields } from "../state/spec-fields";
import { Fault, Warnings } from "./basics";
import { ConfirmWithin } from "./confirm-within";
import { Dialog } from "./dialog";
import { Preview } from "./preview";
import { reportWrite } from "./report";
import { SpecField } from "./spec-field";

const DEBOUNCE_MS = 400;

/** `children` selects the target, and `others` shows the form's settings that come from other objects. */
export function PolicyEditor({
  form,
  edit,
  others,
  onClose,
  children,
}: {
  form: FormName;
  edit: Edit;
  others: ReactNode;
  onClose: () => void;
  children: ReactNode;
}) {
  const { title, lead, fields } = FORMS[form];
  // The object as it was at first, so that a concurrent change is a conflict and is not overwritten.
  const [{ resource, object, notes }] = useState(edit);
  const [values, setValues] = useState(() => readFields(fields, object.spec));
  const [settled, setSettled] = useState(values);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setSettled(values), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [values]);
  const { spec, errors } = useMemo(() => writeFields(fields, object.spec, settled), [fields, object, settled]);
  const { part, edited } = useMemo(() => withSpec(resource, object, spec), [resource, object, spec]);
  const namespace = part.namespace ?? "";
  const allowed = useAllowed(namespace);
  const offered = (field: Field): Field =>
    field.options === FORWARDING_MODES
      ? { ...field, options: forwardingModesOf(allowed, field.read(object.spec)) }
      : field;
  const enabled = Object.keys(errors).length === 0 && JSON.stringify(spec) !== JSON.stringify(object.spec);
  const id = ["policy", part.key, settled, confirmWithin];
  const tried = useQuery({
    queryKey: id,
    enabled,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => attempt([part], namespace, edited, signal, { ...EDITOR, confirmWithin }),
  });
  const write = useMutation({
    mutationFn: () => apply([part], namespace, edited, { ...EDITOR, confirmWithin }),
    onSuccess: (result) => reportWrite(`${part.key} saved`, result),
  });
  const footer = (
    <>
      <button type="button" className="button" onClick={onClose}>
        Cancel
      </button>
      <button
        type="button"
        className={tried.data?.losses?.length ? "button danger" : "button primary"}
        disabled={settled !== values || !tried.isSuccess || write.isPending}
        onClick={() => write.mutate(undefined, { onSuccess: onClose })}
      >
        {write.isPending ? "Saving…" : "Save"}
      </button>
    </>
  );
  return (
    <Dialog wide title={title} onClose={onClose} footer={footer}>
      <p className="quiet">{lead}</p>
      <div className="row">
        {children}
        <span className="small quiet">
          {edited.version ? "Edits" : "Creates"} {part.key}
        </span>
      </div>
      <Warnings texts={notes} />
      {others}
      <div className="spec-fields">
        {shownFields(fields, values).map((field) => (
          <SpecField
            key={field.label}
            field={offered(field)}
            value={values[field.label] ?? ""}
            error={errors[field.label]}
            onChange={(value) => setValues({ ...values, [field.label]: value })}
          />
        ))}
      </div>
      <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} replaces={tried.data?.replaces} />
      {tried.isSuccess && <Preview attempt={tried.data} id={id} />}
      {tried.isFetching && <span className="quiet pulse">Validating…</span>}
      <Fault error={tried.error} what="Dry run failed." />
      <Fault error={write.error} what="Failed to save." />
    </Dialog>
  );
}
