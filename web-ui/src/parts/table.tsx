// A table that becomes a list of cards on a phone.
import type { ReactNode } from "react";

/** An empty heading is the column of actions. Columns in `numeric` are aligned right. */
export function Table({
  label,
  headings,
  numeric = [],
  children,
}: {
  label: string;
  headings: string[];
  numeric?: string[];
  children: ReactNode;
}) {
  return (
    <div className="table-box">
      <table className="table cards dense" aria-label={label}>
        <thead>
          <tr>
            {headings.map((heading) => (
              <th key={heading} className={numeric.includes(heading) ? "num" : undefined}>
                {heading || <span className="hidden-text">Actions</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}
