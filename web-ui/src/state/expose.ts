// Previews the Expose form, as a change of the service.
import { submitService } from "../api/changes";
import { type ExposeForm, specOf } from "./expose-form";
import { type Attempt, compared, parse, stored } from "./manifests";

export async function previewExpose(
  form: ExposeForm,
  loaded: ExposeForm | undefined,
  signal: AbortSignal,
): Promise<Attempt> {
  const { service, ...result } = await submitService(form.namespace, form.name, specOf(form, loaded), {
    query: { dryRun: "All" },
    signal,
  });
  const { parts } = parse(JSON.stringify(service), form.namespace);
  const tried = parts.map(async (part) => compared(part, await stored(part, signal), part.manifest));
  return { ...result, all: await Promise.all(tried) };
}
