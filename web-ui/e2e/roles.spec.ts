// Every role uses every control that it is offered, and meets no error. chaos-tests/tests/dashboard.rs builds the cluster.
import { execFileSync } from "node:child_process";
import { type Socket, createConnection } from "node:net";
import { type Locator, type Page, expect, test } from "@playwright/test";
import { binary, fromDist, signIn } from "./demo";

const given = (name: string): string => process.env[`GUIDEWAY_${name}`] ?? "";
const guideway = (line: string, input = "") =>
  execFileSync(binary, line.split(" "), { encoding: "utf8", input, stdio: "pipe" });
const [first = "", second = "", spare = ""] = given("SERVERS").split(" ");
const BANNED = "203.0.113.0/24";

/** What the forms get, by the label of the field. */
const INPUTS: Record<string, string> = {
  "Address and port": spare,
  "Endpoints of the new version": spare,
  "Standby endpoints": spare,
  Interval: "3s",
  "Connections per listener": "500",
  "Address or CIDR to ban": "198.51.100.7",
  [`web-1=${first}`]: "2",
};

let configuration: string;
let client: Socket | undefined;

/** Undoes whatever a control has done. */
function restore(): void {
  for (const name of guideway("get drains,bans,rebalances -A -o name").split("\n").filter(Boolean))
    guideway(`delete ${name} -n shop`);
  guideway(`ban ${BANNED}`);
  // A control may add a restriction, which only a file that says so removes.
  const removals = "  deny: []\n  clientPolicy: {authorization: {defaultAction: Allow}}\n";
  guideway("apply -f - --prune -n shop --force-conflicts", configuration.replace("  allow:\n", `${removals}$&`));
  guideway("apply -f - --prune -n shop --force-conflicts --wait", configuration);
  // The last revision is then one that every writer may undo.
  for (const seconds of [7, 5]) guideway(`expose web -n shop --check-interval ${seconds}s --no-wait`);
  if (!client || client.destroyed)
    client = createConnection({ host: given("ADDRESS"), port: 80 })
      .on("error", () => undefined)
      .resume()
      .unref();
}

test.beforeAll(() => {
  guideway("apply -f -", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}");
  guideway(
    `expose web -n shop --address ${given("ADDRESS")} --port 80 --to web-1=${first} --to web-2=${second} --allow any`,
  );
  guideway(`expose other --address ${given("ADDRESS")} --port 81 --to ${second} --allow any`);
  configuration = guideway("export -n shop");
});

async function expectNoError(page: Page, where: string): Promise<void> {
  await expect(page.locator(".pulse, [aria-busy=true]")).toHaveCount(0);
  expect.soft(await page.locator(".said.bad[role=alert], .toast.bad").allInnerTexts(), where).toEqual([]);
}

async function fillIn(place: Locator): Promise<void> {
  for (const [label, text] of Object.entries(INPUTS)) {
    const field = place.getByLabel(label, { exact: true });
    if (await field.count()) await field.fill(text);
  }
  for (const [label, value] of [
    ["Default action", "Allow"],
    ["Mode", "Proxy"],
  ] as const) {
    const field = place.getByLabel(label, { exact: true });
    if (await field.count()) await field.selectOption(value);
  }
  if (await place.getByRole("radio").count()) await place.getByRole("radio").first().check();
}

/** Submits the open dialog with Enter if it has something to submit. Returns whether it did. */
async function submit(page: Page, where: string): Promise<boolean> {
  const dialog = page.getByRole("dialog");
  const button = dialog.locator(".actions > button").last();
  await expectNoError(page, where);
  await fillIn(dialog);
  await expect(button, where).toBeInViewport({ ratio: 1 });
  const hasNoEffect = dialog.getByText(/Nothing to change\.|; 0 connections closed/);
  if ((await button.innerText()) === "Close" || (await hasNoEffect.count())) {
    await page.keyboard.press("Escape");
    return false;
  }
  await expect(button.and(page.locator(":enabled")).or(dialog.locator(".said.bad")), where).toBeVisible();
  await expectNoError(page, where);
  await dialog.locator(".body").press("Enter");
  await expect(page.locator("body:not(:has(dialog))").or(dialog.locator(".said.bad")), where).toBeVisible();
  await expectNoError(page, where);
  return true;
}

/** Presses each button of a page once. `used` has the dialogs that this role has submitted already. */
async function useControls(page: Page, open: () => Promise<void>, used: Set<string>): Promise<void> {
  const main = page.getByRole("main");
  const pressed = new Set<string>();
  await open();
  const place = new URL(page.url()).hash;
  for (;;) {
    await expectNoError(page, place);
    await fillIn(main);
    const labels = await main
      .locator("button:enabled:visible")
      .evaluateAll((all) => all.map((one) => one.getAttribute("aria-label") ?? one.textContent));
    // The rows of a table have the same controls.
    const kindOf = (label: string) => label.replace(/(shop|default)\/\S+|\S*\d\S*/g, "").trim();
    const index = labels.findIndex(
      (label) => !pressed.has(kindOf(label)) && !used.has(kindOf(label)) && !label.startsWith("Copy"),
    );
    if (index < 0) return;
    const kind = kindOf(labels[index] ?? "");
    pressed.add(kind);
    await main.locator("button:enabled:visible").nth(index).click();
    if (await page.getByRole("dialog").count()) {
      used.add(kind);
      if (await submit(page, `${place}: ${kind}`)) {
        restore();
        await page.reload();
        await open();
      }
    }
  }
}

async function visitAll(page: Page): Promise<string[]> {
  const used = new Set<string>();
  const links = (name: string) =>
    page
      .getByRole("navigation", { name })
      .getByRole("link")
      .evaluateAll((all) => all.map((one) => one.getAttribute("href") ?? ""));
  const show = async (hash: string) => {
    await page.goto(`${given("DASHBOARD")}${hash}`);
    await expect(page.getByRole("heading", { level: 1 })).toBeVisible();
    // The controls appear with the answers about the user's rights.
    await expect
      .poll(() =>
        page.evaluate(
          () =>
            performance.now() -
            Math.max(
              ...performance
                .getEntriesByType("resource")
                .filter(({ name }) => /selfsubject/.test(name))
                .map(({ startTime }) => startTime),
            ),
        ),
      )
      .toBeGreaterThan(300);
  };
  for (const section of await links("Sections")) {
    await show(section);
    for (const hash of await links("Pages")) await useControls(page, () => show(hash), used);
  }
  await useControls(page, () => show("#/services/shop/web"), used);
  await useControls(page, () => show("#/sessions?filter=port%3D80"), used);
  const showSession = async () => {
    await show("#/sessions");
    await page.locator(".sessions .session:not(.closed) a").first().click();
    await expect(page.getByText("Endpoint selection")).toBeVisible();
  };
  await useControls(page, showSession, used);
  return [...used];
}

const ROLES = [
  {
    name: "tenant",
    flags: "--role admin -n shop",
    offered: ["Drain", "Delete service web", "Undo last change", "Close matching…"],
    namespaces: ["shop"],
  },
  { name: "viewer", flags: "--role view", offered: ["Diff of revision"], namespaces: ["shop", ""] },
  {
    name: "operator",
    flags: "--role operator",
    offered: ["Drain", "Close matching…", "Lift the ban of"],
    namespaces: ["shop", ""],
  },
  {
    name: "administrator",
    flags: "--role cluster-admin",
    offered: ["Drain", "Add a canary…", "Restore revision", "Remove a server from web"],
    namespaces: ["shop", ""],
  },
];

for (const { name, flags, offered, namespaces } of ROLES) {
  for (const namespace of namespaces) {
    test(`${name} in ${namespace || "all namespaces"}`, async ({ page }) => {
      test.slow(); // The configuration is restored after each dialog, which takes minutes for a role that may write.
      const token = guideway(`token create ${name} ${flags}`).trim();
      restore();
      await fromDist(page);
      await signIn(page, { dashboard: given("DASHBOARD"), token });
      if (name === "tenant") await expect(page.getByLabel("Namespace")).toHaveValue("shop");
      else await page.getByLabel("Namespace").selectOption(namespace);
      const refused: string[] = [];
      page.on("load", () => (refused.length = 0));
      page.on("response", (response) => response.status() === 403 && refused.push(new URL(response.url()).pathname));
      expect(await visitAll(page)).toEqual(expect.arrayContaining(offered));
      expect(refused, "a refused request is not repeated").toEqual([...new Set(refused)]);
    });
  }
}
