// Runs axe-core in the page.
import type { Page } from "@playwright/test";
import axe from "axe-core";

/** One line for each element that breaks a rule of WCAG 2.1 AA or one of axe-core's best practices. */
export async function violations(page: Page): Promise<string[]> {
  // The Content Security Policy would block a script element.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  // Text that pulses has no stable contrast.
  await page.emulateMedia({ reducedMotion: "reduce" });
  return page.evaluate(async () => {
    const results = await (window as unknown as { axe: typeof axe }).axe.run({
      resultTypes: ["violations"],
      preload: false,
      elementRef: true,
    });
    // A live table can remove a row while axe-core examines it.
    return results.violations.flatMap(({ id, nodes }) =>
      nodes.filter(({ element }) => element?.isConnected).map(({ html }) => `${id}: ${html.slice(0, 120)}`),
    );
  });
}

export async function violationsInBothThemes(page: Page): Promise<string[]> {
  const found: string[] = [];
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    found.push(...(await violations(page)).map((text) => `${colorScheme}, ${text}`));
  }
  return found;
}
