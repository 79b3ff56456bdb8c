// Selects the deadline after which the cluster undoes an unconfirmed change, like `--confirm-within`.
const MINUTES = [1, 2, 10, 60];

interface Props {
  /** A duration such as `2m`. */
  value: string | undefined;
  onChange: (value: string | undefined) => void;
  /** Whether the change needs a PUT, which has no deadline. */
  replaces?: boolean | undefined;
}

export function ConfirmWithin({ value, onChange, replaces }: Props) {
  return (
    <div className="stack tight">
      <label className="row">
        Automatic rollback
        <select className="input" value={value ?? ""} onChange={(event) => onChange(event.target.value || undefined)}>
          <option value="">off</option>
          {MINUTES.map((minutes) => (
            <option key={minutes} value={`${minutes}m`} disabled={replaces}>
              unless confirmed within {minutes} min
            </option>
          ))}
        </select>
      </label>
      {replaces && (
        <p className="said">
          This edit removes fields that another writer set, so it replaces the object, without a rollout check or
          automatic rollback. History can undo it.
        </p>
      )}
    </div>
  );
}
