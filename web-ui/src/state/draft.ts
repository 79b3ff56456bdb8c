// What is typed to be applied. It is kept at the address of this node alone: the page of another node does not have it.
import type { Opened } from "./manifests";
import { Store } from "./store";

export interface Draft {
  text: string;
  /** The last text that is not lost with this page: the example, or what was opened, applied, or found stored as it stands. */
  saved: string;
  /** What it was opened from. */
  opened?: Opened | undefined;
}

const KEPT = "guideway.manifests";

export const EXAMPLE_ADDRESS = "192.0.2.10";

export const EXAMPLE = `# One or more objects, separated by ---.
# Nothing changes until you select Apply.
apiVersion: guideway.dev/v1alpha1
kind: Backend
metadata:
  name: example
spec:
  endpoints:
    - {ip: ${EXAMPLE_ADDRESS}, port: 5432}
`;

const read = (): Draft => {
  const found = typeof sessionStorage === "undefined" ? null : sessionStorage.getItem(KEPT);
  return found ? (JSON.parse(found) as Draft) : { text: EXAMPLE, saved: EXAMPLE };
};

export const draft = new Store<Draft>(read());

/** Whether there is text that only this page has: then nobody is taken away from it. */
export const isUnsent = ({ text, saved }: Draft): boolean => text.trim() !== "" && text !== saved;

export function changeDraft(changes: Partial<Draft>): void {
  draft.set({ ...draft.get(), ...changes });
  sessionStorage.setItem(KEPT, JSON.stringify(draft.get()));
}

export const openDraft = (opened: Opened): void => changeDraft({ text: opened.text, saved: opened.text, opened });

/** A draft is applied, and its object is now as given. What was typed or opened meanwhile stays. */
export function sentDraft(sent: Draft, opened: Opened | undefined): void {
  if (draft.get().opened === sent.opened) changeDraft({ saved: sent.text, opened });
}
