// The result of a dry run: each object's diff, the changes to Maglev tables, and the impact on sessions.
import { useQuery } from "@tanstack/react-query";
import type { Attempt } from "../state/manifests";
import { ownerOf } from "../state/owner";
import { rejections } from "../state/rejections";
import { tableChanges } from "../state/table-changes";
import { Badge, Fault } from "./basics";
import { BeforeAfter } from "./before-after";
import { Delete } from "./delete";
import { Blast } from "./dialog";
import { DIFFS_PER_PAGE, Difference } from "./difference";
import { Listing } from "./listing";

/** `id` identifies the dry run. With `onDeleted`, objects that exist can be deleted. */
export function Preview({ attempt, id, onDeleted }: { attempt: Attempt; id: unknown[]; onDeleted?: () => void }) {
  const changes = attempt.all.filter((one) => one.is !== "same");
  // Unchanged objects go last, so that they cannot push a change off the first page.
  const ordered = [...changes, ...attempt.all.filter((one) => one.is === "same")];
  const tables = useQuery({
    queryKey: ["try-tables", ...id],
    enabled: changes.length > 0,
    gcTime: 0,
    retry: false,
    queryFn: ({ signal }) => tableChanges(changes, signal),
  });
  return (
    <>
      {changes.length > 0 && (
        <Blast
          warnings={[...rejections(changes), ...attempt.warnings]}
          losses={attempt.losses}
          pending={false}
          quiet="No impact on active sessions."
        />
      )}
      <Listing items={ordered} what="objects" text={(one) => `${one.part.key} ${one.is}`} size={DIFFS_PER_PAGE}>
        {(shown) =>
          shown.map((one) => (
            <div key={one.part.key} className="stack tight">
              <div className="row">
                <strong className="grow">{one.part.key}</strong>
                <Badge
                  tone={
                    one.is === "same" ? "plain" : one.is === "new" ? "good" : one.is === "deleted" ? "warn" : "info"
                  }
                >
                  {one.is}
                </Badge>
                {onDeleted && one.is !== "new" && !ownerOf(one.becomes ?? {}) && (
                  <Delete
                    resource={one.part.resource}
                    name={one.part.name}
                    namespace={one.part.namespace}
                    onDeleted={onDeleted}
                  />
                )}
              </div>
              {one.is !== "same" && <Difference lines={one.lines} of={one.part.key} />}
              {tables.data?.get(one.part.key)?.map((pool) => (
                <section key={pool.pool} className="stack tight" aria-label={`Table of ${pool.route}`}>
                  <h3>
                    Table of {pool.route}
                    {changes.length > 1 && ", if only this object is applied"}
                  </h3>
                  <BeforeAfter pool={pool} />
                </section>
              ))}
            </div>
          ))
        }
      </Listing>
      <Fault error={tables.error} what="Failed to preview the table changes." />
    </>
  );
}
