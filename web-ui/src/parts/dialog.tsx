// What asks before something is done, and says what it would do to the traffic.
import { useQuery } from "@tanstack/react-query";
import { type ReactNode, useEffect, useRef, useState } from "react";
import { createPortal } from "react-dom";
import type { WriteResult } from "../api/changes";
import { Command, Fault } from "./basics";
import { Message } from "./message";
import { reportWrite } from "./report";

const submitButton = (dialog: HTMLElement | null) => dialog?.querySelector<HTMLButtonElement>(":scope > .actions > button:last-child");

export function Dialog({ title, wide = false, onClose, footer, children }: { title: string; wide?: boolean; onClose: () => void; footer: ReactNode; children: ReactNode }) {
  const box = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    const before = document.activeElement;
    (box.current?.querySelector<HTMLElement>("input, textarea, select") ?? box.current?.querySelector<HTMLElement>(".body"))?.focus();
    return () => (before instanceof HTMLElement ? before.focus() : undefined);
  }, []);
  // Enter during the dry run submits after it, unless the change turns out to stop traffic.
  const isEntered = useRef(false);
  useEffect(() => {
    const button = submitButton(box.current);
    if (!isEntered.current || !button || button.disabled) return;
    isEntered.current = false;
    if (!box.current?.querySelector(".blast.bad")) button.click();
  });
  useEffect(() => {
    const keys = (event: KeyboardEvent) => {
      isEntered.current = false;
      if (event.key === "Escape") onClose();
      if (event.key === "Enter" && event.target instanceof Element && box.current?.contains(event.target) && !event.target.matches("textarea, button, a, summary, [type=search]")) {
        event.preventDefault();
        const button = submitButton(box.current);
        isEntered.current = button?.disabled === true && !event.repeat;
        if (!event.repeat) button?.click();
      }
      if (event.key !== "Tab" || !box.current) return;
      const stops = [...box.current.querySelectorAll<HTMLElement>("a[href], button:not(:disabled), input, select, textarea, [tabindex='0']")];
      const first = stops[0];
      const end = stops[stops.length - 1];
      const from = document.activeElement;
      if (!box.current.contains(from) || (event.shiftKey ? from === first : from === end)) {
        event.preventDefault();
        (event.shiftKey ? end : first)?.focus();
      }
    };
    // Who has clicked on text, or on a button that is disabled since, has no focus in the dialog.
    document.addEventListener("keydown", keys);
    return () => document.removeEventListener("keydown", keys);
  }, [onClose]);
  // At the end of the page, so that nothing of where it was asked for shapes it.
  return createPortal(
    <div className="veil" onMouseDown={(event) => event.target === event.currentTarget && onClose()}>
      <dialog ref={box} open className={wide ? "box wide" : "box"} aria-modal="true" aria-label={title} onPointerDown={() => (isEntered.current = false)}>
        <h2>{title}</h2>
        <div className="body" tabIndex={0}>
          {children}
        </div>
        <div className="actions">{footer}</div>
      </dialog>
    </div>,
    document.body,
  );
}

/** What a change would do, as its dry run says. */
export function Blast({ warnings, losses = [], pending, quiet }: WriteResult & { pending: boolean; quiet: string }) {
  const stops = !pending && losses.length > 0;
  const texts = [...new Set([...losses, ...warnings])];
  return (
    <div className={stops ? "blast bad" : "blast"} role="status" aria-live="polite" data-testid="blast">
      <h3>{stops ? "Impact: this change stops traffic" : "Impact"}</h3>
      {pending ? (
        <span className="quiet pulse">Querying all nodes…</span>
      ) : texts.length === 0 ? (
        <span>{quiet}</span>
      ) : (
        <ul>
          {texts.map((text) => (
            <li key={text}>
              <Message text={text} />
            </li>
          ))}
        </ul>
      )}
    </div>
  );
}

export interface Action {
  title: string;
  /** The verb on the button. */
  verb: string;
  danger?: boolean;
  children?: ReactNode;
  /** Says what the dry run depends on. */
  dryKey: unknown[];
  dry: (signal: AbortSignal) => Promise<WriteResult>;
  act: () => Promise<WriteResult>;
  done: string;
  /** What the dry run means when it warns of nothing. */
  quiet?: string;
  command?: string;
  onClose: () => void;
  disabled?: boolean;
}

/** Tries the change first, shows what it would do, and does it when that is confirmed. */
export function ActionDialog({ title, verb, danger = false, children, dryKey, dry, act, done, quiet = "No impact on active sessions.", command, onClose, disabled = false }: Action) {
  const [busy, setBusy] = useState(false);
  const [fault, setFault] = useState<unknown>();
  const tried = useQuery({ queryKey: ["dry", ...dryKey], queryFn: ({ signal }) => dry(signal), retry: false, staleTime: 0, gcTime: 0, enabled: !disabled });
  const go = async () => {
    setBusy(true);
    setFault(undefined);
    try {
      const result = await act();
      reportWrite(result.done ?? done, result);
      onClose();
    } catch (error) {
      setFault(error);
      setBusy(false);
    }
  };
  return (
    <Dialog
      title={title}
      onClose={onClose}
      footer={
        <>
          <button type="button" className="button" onClick={onClose}>
            Cancel
          </button>
          <button type="button" className={danger ? "button danger" : "button primary"} disabled={busy || disabled || tried.isPending || tried.isError} onClick={() => void go()}>
            {busy ? "Working…" : verb}
          </button>
        </>
      }
    >
      {children}
      {!disabled && !tried.isError && <Blast warnings={tried.data?.warnings ?? []} losses={tried.data?.losses} pending={tried.isPending} quiet={quiet} />}
      <Fault error={tried.error} what="Dry run failed." />
      <Fault error={fault} what="The request failed." />
      {command && (
        <div className="stack tight">
          <span className="small quiet">Equivalent command</span>
          <Command text={command} />
        </div>
      )}
    </Dialog>
  );
}
