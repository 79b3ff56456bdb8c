// Previews the Expose form. The API decides which objects a service has.
import { submitService } from "../api/changes";
import { type ExposeForm, specOf } from "./expose-form";
import { type Attempt, compared, parse, stored } from "./manifests";

export async function previewExpose(
  form: ExposeForm,
  loaded: ExposeForm | undefined,
  force: boolean,
  signal: AbortSignal,
): Promise<Attempt> {
  const { objects = [], ...result } = await submitService(form.namespace, form.name, specOf(form, loaded), {
    query: { dryRun: "All", force },
    signal,
  });
  const tried = objects.flatMap(({ object, result }) =>
    parse(JSON.stringify(object), form.namespace).parts.map(async (part) =>
      compared(part, await stored(part, signal), result === "Deleted" ? undefined : part.manifest),
    ),
  );
  return { ...result, all: await Promise.all(tried) };
}
