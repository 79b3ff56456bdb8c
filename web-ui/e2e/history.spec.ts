// An operator finds a bad change in the history and undoes it.
import { expect, test } from "@playwright/test";
import { type Demo, fromDist, signIn, startDemo } from "./demo";
import { faint } from "./readable";

let demo: Demo;

test.beforeAll(async () => {
  test.setTimeout(180_000);
  demo = await startDemo();
});

test.afterAll(async () => {
  await demo?.stop();
});

const value = () => demo.kubectl(["get", "configmap", "settings", "-n", "default", "-o", "jsonpath={.data.mode}"]);

function set(mode: string): void {
  const manifest = {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: "settings", namespace: "default" },
    data: { mode },
  };
  demo.kubectl(["apply", "--server-side", "-f", "-"], JSON.stringify(manifest));
}

test("a change is shown as a diff, undone and restored", async ({ page }) => {
  set("good");
  set("<b>bad</b>");
  await fromDist(page);
  await signIn(page, demo);
  await page.getByRole("link", { name: "Activity" }).click();
  await page.getByRole("link", { name: "History" }).click();
  const row = page
    .getByRole("row")
    .filter({ hasText: "ConfigMap default/settings configured" })
    .filter({ hasNotText: "rollback" });
  await expect(row).toContainText("admin");
  expect(await page.evaluate(faint), "contrast of WCAG AA").toEqual([]);
  await page.screenshot({ path: "test-results/pages/history.png" });

  const dialog = page.getByRole("dialog");
  await row.getByRole("button", { name: /^Diff/ }).click();
  await expect(dialog.locator(".del")).toContainText("mode: good");
  await expect(dialog.locator(".add")).toContainText("<b>bad</b>");
  await dialog.getByRole("button", { name: "Close" }).click();

  await page.getByRole("button", { name: "Undo last change" }).click();
  await expect(dialog.locator(".add")).toContainText("mode: good");
  await expect(dialog.getByTestId("blast")).toContainText("No impact");
  expect(value()).toBe("<b>bad</b>");
  await dialog.getByRole("button", { name: "Roll back" }).click();
  await expect(page.getByRole("row").filter({ hasText: "rollback to" })).toHaveCount(1);
  expect(value()).toBe("good");

  await row.getByRole("button", { name: /^Restore/ }).click();
  await dialog.getByRole("button", { name: "Roll back" }).click();
  await expect(page.getByRole("row").filter({ hasText: "rollback to" })).toHaveCount(2);
  expect(value()).toBe("<b>bad</b>");
});
