// A policy form, for a plain object or for a service.
import { type ReactNode, useState } from "react";
import type { ExposedService } from "../api/types";
import { useAllowed } from "../state/effective-policy";
import { FORWARDING_MODES, forwardingModesOf } from "../state/expose-form";
import { FORMS, type FormName } from "../state/policy-forms";
import { type ObjectEdit, describe } from "../state/policy-targets";
import { rebase } from "../state/rebase";
import { serviceEdit } from "../state/service-edit";
import { SERVICE_FORMS } from "../state/service-forms";
import { type Field, type Values, readFields, shownFields, writeFields } from "../state/spec-fields";
import { EditDialog } from "./edit-dialog";
import { SpecField } from "./spec-field";

interface Props {
  form: FormName;
  /** Selects the target. */
  selector: ReactNode;
  /** What else bears on the form's settings. */
  children: ReactNode;
  onClose: () => void;
}

export function PolicyEditor({ form, edit, selector, children, onClose }: Props & { edit: ObjectEdit }) {
  const { title, fields } = FORMS[form];
  // The object as it was at first, so that a concurrent change is a conflict and is not overwritten.
  const [{ resource, object }] = useState(edit);
  const [values, setValues] = useState(() => readFields(fields, object.spec));
  const { spec, errors } = writeFields(fields, object.spec, values);
  const isReady = Object.keys(errors).length === 0 && JSON.stringify(spec) !== JSON.stringify(object.spec);
  const { namespace = "", name, resourceVersion } = object.metadata ?? {};
  const key = describe({ kind: resource.kind, namespace, name });
  return (
    <EditDialog
      title={title}
      verb="Save"
      done={`${key} saved`}
      edit={isReady ? { resource, object, spec } : undefined}
      onClose={onClose}
    >
      <Head form={form} selector={selector} effect={`${resourceVersion ? "Edits" : "Creates"} ${key}`} />
      {children}
      <Fields
        fields={fields}
        namespace={namespace}
        stored={readFields(fields, object.spec)}
        values={values}
        errors={errors}
        onChange={setValues}
      />
    </EditDialog>
  );
}

export function ServicePolicyEditor({
  form,
  service,
  selector,
  children,
  onRebase,
  onClose,
}: Props & { service: ExposedService; onRebase: (current: ExposedService) => void }) {
  const { fields, settingsOf, patchOf } = SERVICE_FORMS[form];
  const stored = readFields(fields, settingsOf(service));
  const [values, setValues] = useState(stored);
  const { spec, errors } = writeFields(fields, settingsOf(service), values);
  const edit = serviceEdit(service, patchOf(service, spec));
  const isReady = Object.keys(errors).length === 0 && Object.keys(edit.patch ?? {}).length > 0;
  const key = describe({ kind: service.kind, namespace: edit.namespace, name: edit.name });
  const continueFrom = (current: ExposedService) => {
    const separators = Object.fromEntries(fields.filter((field) => field.multiline).map(({ label }) => [label, "\n"]));
    setValues(rebase(stored, values, readFields(fields, settingsOf(current)), separators));
    onRebase(current);
  };
  return (
    <EditDialog
      title={FORMS[form].title}
      verb="Save"
      done={`${key} saved`}
      edit={isReady ? edit : undefined}
      onRebase={continueFrom}
      onClose={onClose}
    >
      <Head form={form} selector={selector} effect={`Edits ${key}`} />
      {children}
      <Fields
        fields={fields}
        namespace={edit.namespace}
        stored={stored}
        values={values}
        errors={errors}
        onChange={setValues}
      />
    </EditDialog>
  );
}

function Head({ form, selector, effect }: { form: FormName; selector: ReactNode; effect: string }) {
  return (
    <>
      <p className="quiet">{FORMS[form].lead}</p>
      <div className="row">
        {selector}
        <span className="small quiet">{effect}</span>
      </div>
    </>
  );
}

interface FieldsProps {
  fields: Field[];
  namespace: string;
  stored: Values;
  values: Values;
  errors: Values;
  onChange: (values: Values) => void;
}

function Fields({ fields, namespace, stored, values, errors, onChange }: FieldsProps) {
  const allowed = useAllowed(namespace);
  const offered = (field: Field): Field =>
    field.options === FORWARDING_MODES ? { ...field, options: forwardingModesOf(allowed, stored[field.label]) } : field;
  return (
    <div className="spec-fields">
      {shownFields(fields, values).map((field) => (
        <SpecField
          key={field.label}
          field={offered(field)}
          value={values[field.label] ?? ""}
          error={errors[field.label]}
          onChange={(value) => onChange({ ...values, [field.label]: value })}
        />
      ))}
    </div>
  );
}
