// The cluster page with two Kubernetes sources. chaos-tests/tests/kubernetes/dashboard.rs starts both clusters and runs this.
import { expect, test } from "@playwright/test";
import { signIn } from "./demo";
import { faint } from "./readable";

test("a synced source shows its lag, and a failed one its reason", async ({ page }) => {
  await signIn(page, { dashboard: process.env.GUIDEWAY_DASHBOARD ?? "", token: process.env.GUIDEWAY_TOKEN ?? "" });
  await page.getByRole("link", { name: "Cluster", exact: true }).click();
  const table = page.getByRole("table", { name: "Kubernetes sources" });
  const cells = (name: string) => table.getByRole("row", { name: new RegExp(`^${name} `) }).getByRole("cell");
  // A Gateway, a TCPRoute, a Service and its EndpointSlice.
  await expect(cells("east")).toHaveText(["east", "Pod", "4", /^\d+ ms$/, "synced"]);
  await expect(cells("west")).toHaveText(["west", "Pod", "0", /^not synced since /, /Unauthorized/]);
  expect(await page.evaluate(faint), "contrast of WCAG AA").toEqual([]);
  await page.screenshot({ path: "test-results/pages/kubernetes.png", fullPage: true });
});
