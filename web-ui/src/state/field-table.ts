// The defaults and values of settings, from the server's table of fields (`make generate`).
import table from "../api/settings.json";

export type SettingsKind = keyof typeof table;

interface Setting {
  default: string;
  values: string[];
}

/** `path` is below `spec`. */
export function settingOf(kind: SettingsKind, path: string): Setting {
  const setting = (table[kind] as Record<string, Setting | undefined>)[path];
  if (!setting) throw new Error(`${kind} has no setting ${path}`);
  return setting;
}

export const CHECK_TYPES = settingOf("Backend", "healthCheck.active.type").values;
