// The front page of a cluster in which one node cannot load the BPF program. chaos-tests/tests/install/host_problems.rs starts it.
import { expect, test } from "@playwright/test";
import { signIn } from "./demo";
import { faint } from "./readable";

test("the list of problems names the node and the verifier's verdict", async ({ page }) => {
  await signIn(page, { dashboard: process.env.GUIDEWAY_DASHBOARD ?? "", token: process.env.GUIDEWAY_TOKEN ?? "" });
  const alert = page
    .getByRole("list", { name: "Problems" })
    .getByRole("listitem")
    .filter({ hasText: "ProgramNotLoaded · Node" });
  await expect(alert).toHaveText(/^ProgramNotLoaded · Node box-3 · error since .*unknown#9999/);
  expect(await page.evaluate(faint), "contrast of WCAG AA").toEqual([]);
  await page.screenshot({ path: "test-results/pages/host-problem.png", fullPage: true });
});
