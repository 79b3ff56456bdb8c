// The banners above every page: countdowns of unconfirmed changes, and the losses and warnings of writes.
import { useQueryClient } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import type { Revision } from "../api/types";
import { numberOf, summaryOf, useUnconfirmed } from "../state/confirmations";
import { duration } from "../state/format";
import { type Notice, changeCount, dismiss, notices } from "../state/notices";
import { useMayRevert } from "../state/rights";
import { useStore } from "../state/store";
import { Message } from "./message";
import { ConfirmButton, UndoButton, UndoDialog } from "./revision-actions";

const TICK_MS = 500;

export function ChangeBanners() {
  const client = useQueryClient();
  const { revisions, receivedAt } = useUnconfirmed();
  const all = useStore(notices);
  useEffect(
    () =>
      changeCount.subscribe(() =>
        ["revisions", "list"].forEach((key) => void client.invalidateQueries({ queryKey: [key] })),
      ),
    [client],
  );
  return (
    <>
      {revisions.length + all.length > 0 && (
        <section className="changes" aria-label="Changes" tabIndex={0}>
          {revisions.map((revision) => (
            <Countdown key={numberOf(revision)} revision={revision} receivedAt={receivedAt} />
          ))}
          {all.map((notice, index) => (
            <Result
              key={all.length - index}
              notice={notice}
              hasCountdown={revisions.some((revision) => numberOf(revision) === notice.revision)}
            />
          ))}
        </section>
      )}
      <UndoDialog />
    </>
  );
}

function Countdown({ revision, receivedAt }: { revision: Revision; receivedAt: number }) {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), TICK_MS);
    return () => clearInterval(timer);
  }, []);
  const mayWrite = useMayRevert([revision])([revision]);
  const number = numberOf(revision);
  const { remainingSeconds = 0, message } = revision.status ?? {};
  const seconds = remainingSeconds - Math.max(0, now - receivedAt) / 1000;
  return (
    <div className={message ? "banner bad" : "banner info"}>
      <div className="grow">
        <strong role="alert">Revision {number} awaits confirmation.</strong>{" "}
        <span role="timer">
          {seconds > 0 ? `The cluster rolls it back in ${duration(seconds)}.` : "Its rollback is due."}
        </span>
        <div className="small">{summaryOf(revision)}</div>
        {message && (
          <div role="alert">
            The automatic rollback failed: <Message text={message} />
          </div>
        )}
      </div>
      {mayWrite && <UndoButton revision={number} />}
      {mayWrite && <ConfirmButton revision={number} />}
    </div>
  );
}

function Result({ notice, hasCountdown }: { notice: Notice; hasCountdown: boolean }) {
  return (
    <div className={`banner ${notice.tone}`}>
      <div className="grow" role="alert">
        <strong>{notice.title}</strong>
        {notice.messages.map((message) => (
          <div key={message} className="small">
            <Message text={message} />
          </div>
        ))}
      </div>
      {notice.revision !== undefined && !hasCountdown && <UndoButton revision={notice.revision} />}
      <button type="button" className="button" onClick={() => dismiss(notice)}>
        Dismiss
      </button>
    </div>
  );
}
