// Each setting in force, with the policy or Backend that it comes from.
import type { ReactNode } from "react";
import type { EffectivePolicy } from "../api/types";
import { useEffectivePolicy } from "../state/effective-policy";
import type { Target } from "../state/policy-targets";
import { Card, Empty, Fault } from "./basics";
import { Table } from "./table";

type Settings = NonNullable<NonNullable<EffectivePolicy["status"]>["settings"]>;

const MAX_PLACES = 3;

export function SettingsInForce({ target }: { target: Target }): ReactNode {
  const { data, error } = useEffectivePolicy(target);
  return (
    <Card title="Settings in force" flush>
      <Fault error={error} what="Failed to load the settings." />
      {data &&
        (data.settings?.length ? (
          <SettingsTable settings={data.settings} />
        ) : (
          <Empty title="Every setting has its default" />
        ))}
    </Card>
  );
}

export function SettingsTable({ settings }: { settings: Settings }): ReactNode {
  return (
    <Table label="Settings in force" headings={["Setting", "Value", "Source", "Applies to"]}>
      {settings.map(({ field, value, source, appliesTo = [] }) => (
        <tr key={`${field} ${source}`}>
          <td className="wraps">
            <strong>{field}</strong>
          </td>
          <td className="wraps" data-label="Value">
            {value ?? <span className="quiet">hidden</span>}
          </td>
          <td className="wraps" data-label="Source">
            {source}
          </td>
          <td className="wraps small quiet" data-label="Applies to">
            {appliesTo.slice(0, MAX_PLACES).join(", ")}
            {appliesTo.length > MAX_PLACES && ` and ${appliesTo.length - MAX_PLACES} more`}
          </td>
        </tr>
      ))}
    </Table>
  );
}
