// Conditions in words: only those that report a problem.
import type { Condition } from "../api/types";
import { moment } from "../state/format";
import { plainText } from "../state/message-links";
import { Badge, type Tone } from "./basics";
import { Message } from "./message";

/** Types for which True is the bad news. */
const NEGATIVE = new Set(["Conflicted"]);
/** Types that only describe: a default site overlaps every other. */
const NEUTRAL = new Set(["OverlappingTLSConfig"]);
/** Types that can be False while traffic flows. */
const ADVISORY = new Set(["guideway.dev/UpToDate", "guideway.dev/SurvivesNodeLoss"]);

export function toneOf(condition: Condition): Tone {
  if (NEUTRAL.has(condition.type)) return "good";
  if (condition.status === "Unknown" || (ADVISORY.has(condition.type) && condition.status === "False")) return "warn";
  return (condition.status === "True") !== NEGATIVE.has(condition.type) ? "good" : "bad";
}

export const troubles = (conditions: Condition[] | undefined): Condition[] => (conditions ?? []).filter((one) => toneOf(one) !== "good");

export function Conditions({ conditions, of }: { conditions: Condition[] | undefined; of: string }) {
  const bad = troubles(conditions);
  return (
    <>
      {bad.map((one) => (
        <Badge key={one.type} tone={toneOf(one)} dot title={`${of}: ${plainText(one.message)}`}>
          {one.status === "Unknown" ? `${one.type} unknown` : NEGATIVE.has(one.type) ? one.type : `not ${one.type.replace("guideway.dev/", "")}`}: {one.reason}
        </Badge>
      ))}
    </>
  );
}

/** The sentences of what is not well. */
export function Troubles({ conditions, of, route }: { conditions: Condition[] | undefined; of: string; route?: string | undefined }) {
  const bad = troubles(conditions).filter((one) => one.message);
  if (bad.length === 0) return null;
  return (
    <div className="said">
      {bad.map((one) => (
        <div key={one.type}>
          <strong>
            {of}, {one.type}:
          </strong>{" "}
          <Message text={one.message} route={route} /> <span className="quiet small">since {moment(one.lastTransitionTime)}</span>
        </div>
      ))}
    </div>
  );
}
