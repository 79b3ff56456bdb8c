// Whether a route's sessions would survive the loss of their node, with the reason if not.
import { plainText } from "../state/message-links";
import type { RouteSurvival } from "../state/survival";
import { Badge } from "./basics";
import { Message } from "./message";

export function SurvivalBadge({ survival }: { survival: RouteSurvival | undefined }) {
  if (!survival) return null;
  const { survives, reason, message, isIntended } = survival;
  const answer =
    survives === undefined ? "survival unknown" : survives ? "survives node loss" : "does not survive node loss";
  return (
    <Badge tone={survives ? "good" : isIntended ? "plain" : "warn"} title={plainText(message)}>
      {answer}: {reason}
    </Badge>
  );
}

/** Why a route that asks for kernel forwarding does not have it, or which of its sessions are an exception. */
export function SurvivalReason({ survival }: { survival: RouteSurvival | undefined }) {
  if (!survival || survival.isIntended) return null;
  if (survival.survives) {
    return survival.exception ? (
      <div className="said">
        <strong>Not every session would survive its node:</strong> <Message text={survival.exception} />
      </div>
    ) : null;
  }
  return (
    <div className="said">
      <strong>New sessions would not survive their node:</strong> <Message text={survival.message} />
    </div>
  );
}
