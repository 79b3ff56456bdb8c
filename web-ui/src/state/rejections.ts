// Finds the conditions with which the cluster would store an object, but not serve it.
import type { Condition } from "../api/types";
import type { Tried } from "./manifests";

interface Status {
  conditions?: Condition[];
  listeners?: Status[];
  parents?: Status[];
  ancestors?: Status[];
}

const conditionsOf = ({ conditions = [], listeners = [], parents = [], ancestors = [] }: Status): Condition[] => [
  ...[...listeners, ...parents, ...ancestors].flatMap(conditionsOf),
  ...conditions,
];

const isRejection = ({ type, status }: Condition): boolean =>
  (type === "Accepted" || type === "ResolvedRefs") && status === "False";

/** One sentence for each object of a dry run that has such a condition. That of a listener is more specific than its Gateway's. */
export const rejections = (all: Tried[]): string[] =>
  all.flatMap(({ part, becomes }) => {
    const found = conditionsOf((becomes as { status?: Status } | undefined)?.status ?? {}).find(isRejection);
    return found ? [`${part.key} would not work (${found.reason}): ${found.message}`] : [];
  });
