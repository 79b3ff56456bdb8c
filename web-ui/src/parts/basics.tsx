// The small pieces that every page is made of.
import { type ReactNode, useRef, useState } from "react";
import { ApiError } from "../api/http";
import { Icon } from "./icon";
import { Message } from "./message";

export type Tone = "good" | "warn" | "bad" | "info" | "accent" | "plain";

export function Badge({ tone = "plain", dot = false, title, children }: { tone?: Tone; dot?: boolean; title?: string | undefined; children: ReactNode }) {
  return (
    <span className={`badge ${tone}`} title={title}>
      {dot && <i />}
      {children}
    </span>
  );
}

export function Card({ title, actions, flush = false, children }: { title?: ReactNode; actions?: ReactNode; flush?: boolean; children: ReactNode }) {
  return (
    <section className="card">
      {title !== undefined && (
        <header>
          <h2 className="grow">{title}</h2>
          {actions}
        </header>
      )}
      <div className={flush ? "body flush" : "body"}>{children}</div>
    </section>
  );
}

export function Stat({ label, children, note, bad = false }: { label: string; children: ReactNode; note?: ReactNode; bad?: boolean }) {
  return (
    <div className={bad ? "stat bad" : "stat"}>
      <div className="label">{label}</div>
      <div className="figure">{children}</div>
      {note !== undefined && <div className="note">{note}</div>}
    </div>
  );
}

/** A command that does, or shows, the same as what is on the page. */
export function Command({ text }: { text: string }) {
  const [copied, setCopied] = useState(false);
  const code = useRef<HTMLElement>(null);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(true);
      setTimeout(() => setCopied(false), 1500);
    } catch {
      // Without TLS, or where it is forbidden, no page copies by itself: the text is selected for whoever does it by hand.
      if (code.current) getSelection()?.selectAllChildren(code.current);
    }
  };
  return (
    <div className="copy">
      <code ref={code} tabIndex={0}>
        {text}
      </code>
      <button type="button" className="button quiet tiny" onClick={() => void copy()} aria-label={`Copy: ${text.split("\n")[0]}`}>
        <Icon name={copied ? "check" : "copy"} />
        {copied ? "Copied" : "Copy"}
      </button>
    </div>
  );
}

/** The head of a page, with the command that shows the same. */
export function PageHead({ title, lead, command, children }: { title: ReactNode; lead?: ReactNode; command?: string; children?: ReactNode }) {
  const [shown, setShown] = useState(false);
  return (
    <>
      <div className="page-head">
        <h1 className="grow">{title}</h1>
        {children}
        {command && (
          <button type="button" className="button quiet hide-phone" aria-expanded={shown} onClick={() => setShown(!shown)}>
            <Icon name="terminal" />
            Command
          </button>
        )}
        {lead && <p className="lead">{lead}</p>}
      </div>
      {shown && command && <Command text={command} />}
    </>
  );
}

/** Nothing to show, and what would change that. */
export function Empty({ title, command, children }: { title: string; command?: string; children?: ReactNode }) {
  return (
    <div className="empty">
      <h2>{title}</h2>
      {children && <div>{children}</div>}
      {command && <Command text={command} />}
    </div>
  );
}

/** What went wrong, and what to do. */
export function Fault({ error, what }: { error: unknown; what: string }) {
  if (!error) return null;
  const message = error instanceof Error ? error.message : String(error);
  const causes = error instanceof ApiError ? error.causes : [];
  const refused = error instanceof ApiError && error.status?.details?.causes?.some(({ reason }) => reason === "RoleMissing");
  return (
    <div className="said bad" role="alert">
      <strong>{what}</strong>
      <div>
        <Message text={message} />
      </div>
      {causes.length > 1 && (
        <ul>
          {causes.map((cause) => (
            <li key={cause}>
              <Message text={cause} />
            </li>
          ))}
        </ul>
      )}
      {refused && (
        <div className="quiet small">
          A cluster administrator can grant access with a RoleBinding. If your role is limited to one namespace, select
          it at the top.
        </div>
      )}
    </div>
  );
}

export function Warnings({ texts }: { texts: string[] }) {
  if (texts.length === 0) return null;
  return (
    <div className="said" role="status">
      {texts.map((text) => (
        <div key={text}>
          <Message text={text} />
        </div>
      ))}
    </div>
  );
}

export function Loading({ what }: { what: string }) {
  return (
    <div className="empty" role="status">
      <span className="pulse">Loading {what}…</span>
    </div>
  );
}

export function Segments<T extends string>({ label, options, value, onChange }: { label: string; options: readonly { value: T; text: string }[]; value: T; onChange: (value: T) => void }) {
  return (
    <div className="segments" role="group" aria-label={label}>
      {options.map((option) => (
        <button key={option.value} type="button" aria-pressed={option.value === value} onClick={() => onChange(option.value)}>
          {option.text}
        </button>
      ))}
    </div>
  );
}

/** A share as a bar; `mark` is what was configured. */
export function Meter({ value, mark, label }: { value: number; mark?: number | undefined; label: string }) {
  const percent = (share: number) => `${Math.max(0, Math.min(100, share * 100))}%`;
  return (
    <div className="meter" role="img" aria-label={label} title={label}>
      <i style={{ width: percent(value) }} />
      {mark !== undefined && <b style={{ left: `calc(${percent(mark)} - 1px)` }} />}
    </div>
  );
}
