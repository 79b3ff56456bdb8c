// Says that a service has changed under an open form, and offers to continue from its new version.
import type { ExposedService } from "../api/types";
import type { Outdated } from "../state/service-edit";

export function OutdatedNotice({ error, onRebase }: { error: Outdated; onRebase: (current: ExposedService) => void }) {
  return (
    <div className="said stack tight" role="alert">
      <strong>{error.message}</strong>
      <div>You can keep what you entered, and preview it on the new version.</div>
      <div>
        <button type="button" className="button" onClick={() => onRebase(error.current)}>
          Continue from the new version
        </button>
      </div>
    </div>
  );
}
