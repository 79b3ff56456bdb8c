// One field of a policy form, with its hint or error.
import { useId } from "react";
import type { Field } from "../state/spec-fields";

export function SpecField({
  field,
  value,
  error,
  onChange,
}: {
  field: Field;
  value: string;
  error: string | undefined;
  onChange: (value: string) => void;
}) {
  const id = useId();
  const control = {
    id,
    value,
    className: error ? "input bad" : "input",
    "aria-invalid": Boolean(error),
    "aria-describedby": `${id}-hint`,
    onChange: (event: { target: { value: string } }) => onChange(event.target.value),
  };
  const text = { ...control, autoCapitalize: "none", spellCheck: false };
  return (
    <div className="form-field">
      <label htmlFor={id}>{field.label}</label>
      {field.options && (
        <select {...control}>
          {field.options.map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
      )}
      {!field.options && (field.multiline ? <textarea {...text} rows={4} /> : <input {...text} />)}
      <span id={`${id}-hint`} className={error ? "small invalid" : "small quiet"}>
        {error ?? field.hint}
      </span>
    </div>
  );
}
