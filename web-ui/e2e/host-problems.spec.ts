// The front page of a cluster in which one node cannot load the BPF program. chaos-tests/tests/host_problems.rs starts it.
import { expect, test } from "@playwright/test";
import { signIn } from "./demo";
import { faint } from "./readable";

test("an alert names the node and the verifier's verdict", async ({ page }) => {
  await signIn(page, { dashboard: process.env.GUIDEWAY_DASHBOARD ?? "", token: process.env.GUIDEWAY_TOKEN ?? "" });
  const alert = page.getByRole("alert").filter({ hasText: "host problem" });
  await expect(alert).toHaveText(/^box-3 has a host problem \(ProgramNotLoaded\).*unknown#9999/);
  expect(await page.evaluate(faint), "contrast of WCAG AA").toEqual([]);
  await page.screenshot({ path: "test-results/pages/host-problem.png", fullPage: true });
});
