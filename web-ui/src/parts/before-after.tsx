// The table of a pool as it is, and as it would be.
import { count, share } from "../state/format";
import type { TableChange } from "../state/table-changes";
import { Endpoint } from "./endpoint";

export const colourOf = (index: number): string => `var(--series-${(index % 8) + 1})`;

export function BeforeAfter({ pool }: { pool: TableChange }) {
  const rows = pool.rows ?? 0;
  const endpoints = pool.endpoints ?? [];
  return (
    <div className="stack tight" data-testid="before-after">
      <Strip label="Before" whole={rows} parts={endpoints.map((one) => ({ name: one.endpoint ?? "", rows: one.rowsBefore ?? 0 }))} />
      <Strip label="After" whole={rows} parts={endpoints.map((one) => ({ name: one.endpoint ?? "", rows: one.rowsAfter ?? 0 }))} />
      <div className="table-box">
        <table className="table">
          <thead>
            <tr>
              <th>Endpoint</th>
              <th className="num">Share before</th>
              <th className="num">Share after</th>
              <th className="num">Change</th>
            </tr>
          </thead>
          <tbody>
            {endpoints.map((one, index) => {
              const difference = (one.rowsAfter ?? 0) - (one.rowsBefore ?? 0);
              return (
                <tr key={one.endpoint}>
                  <td className="mono">
                    <span className="swatch" style={{ background: colourOf(index) }} /> <Endpoint address={one.endpoint} route={pool.route} />
                  </td>
                  <td className="num">{share(one.rowsBefore ?? 0, rows)}</td>
                  <td className="num">{share(one.rowsAfter ?? 0, rows)}</td>
                  <td className="num">{difference === 0 ? "same" : `${difference > 0 ? "+" : "−"}${share(Math.abs(difference), rows)}`}</td>
                </tr>
              );
            })}
          </tbody>
        </table>
      </div>
      <p className="small quiet">
        {share(pool.movedRows ?? 0, rows)} of new connections would move to another endpoint. Active sessions
        are not moved.
      </p>
    </div>
  );
}

export function Strip({ label, unit = "rows", whole, parts }: { label: string; unit?: string; whole: number; parts: { name: string; rows: number }[] }) {
  return (
    <div className="row">
      <span className="small quiet" style={{ width: 40 }}>
        {label}
      </span>
      <div className="strip grow" role="img" aria-label={`${label}: ${parts.map((part) => `${part.name} ${share(part.rows, whole)}`).join(", ")}`}>
        {parts.map((part, index) => (
          <span key={part.name} style={{ flexGrow: part.rows, flexBasis: 0, background: colourOf(index) }} title={`${part.name}: ${count(part.rows)} ${unit}`}>
            <span>{share(part.rows, whole)}</span>
          </span>
        ))}
      </div>
    </div>
  );
}
