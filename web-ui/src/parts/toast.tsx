// Short news at the edge of the page.
import { Store, useStore } from "../state/store";
import { Icon } from "./icon";

interface Toast {
  id: number;
  tone: "good" | "bad" | "info";
  text: string;
}

const MOST = 4;
const toasts = new Store<Toast[]>([]);
let last = 0;

export function say(text: string, tone: Toast["tone"] = "good", milliseconds = 6000): () => void {
  const id = (last += 1);
  toasts.set([...toasts.get(), { id, tone, text }].slice(-MOST));
  setTimeout(() => drop(id), milliseconds);
  return () => drop(id);
}

function drop(id: number): void {
  toasts.set(toasts.get().filter((toast) => toast.id !== id));
}

export function Toasts() {
  const all = useStore(toasts);
  return (
    <div className="toasts" role="status" aria-live="polite">
      {all.map((toast) => (
        <div key={toast.id} className={`toast ${toast.tone}`}>
          <span className="grow">{toast.text}</span>
          <button type="button" className="button quiet tiny" onClick={() => drop(toast.id)} aria-label="Dismiss">
            <Icon name="close" />
          </button>
        </div>
      ))}
    </div>
  );
}
