// A line diff.
import type { DiffLine } from "../state/diff";

export const DIFFS_PER_PAGE = 10;

/** Changed lines with a few around them. */
export function Difference({ lines, of }: { lines: DiffLine[]; of: string }) {
  const near = (index: number) => lines.slice(Math.max(0, index - 3), index + 4).some((line) => line.kind !== "same");
  const signs = { same: " ", add: "+", del: "−" };
  return (
    <div className="diff" role="region" aria-label={`Diff of ${of}`} tabIndex={0}>
      {lines.map((line, index) =>
        near(index) ? (
          <div key={index} className={line.kind}>
            {signs[line.kind]} {line.text}
          </div>
        ) : null,
      )}
    </div>
  );
}
