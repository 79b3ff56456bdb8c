// Long form (GUIDEWAY_SOAK=1): a test server feeds 200,000 sessions to the page, which is scrolled through them all, and
// sessions open and close meanwhile. Says for how long the page held still.
import { type Route, expect, test } from "@playwright/test";
import { fromDist, signIn, startDemo } from "./demo";

const SESSIONS = 200_000;
/** What people call freezing. */
const FREEZING_MS = 1_000;
/** Sessions that open, and that close, in each second. */
const CHURN = 200;

const host = (number: number): string => `10.${Math.floor(number / 65_536)}.${Math.floor(number / 256) % 256}.${number % 256}`;

function session(number: number, ageSeconds = 60) {
  return {
    metadata: { name: `1-fed-t0-${number}-1`, namespace: "shop" },
    spec: { node: "node-1", protocol: "TCP", client: `${host(number)}:40000`, endpoint: "10.0.0.1:80", route: "shop/web", listener: { gateway: "edge", name: "web" } },
    status: { state: "Established", choice: { reason: "table" }, ageSeconds, idleSeconds: 1, bytesFromClient: number, bytesFromEndpoint: 2 * number, bytesPerSecond: number % 5_000 },
  };
}

async function feed(route: Route): Promise<void> {
  const { searchParams } = new URL(route.request().url());
  if (searchParams.get("watch")) {
    // A watch that ends after a second of changes: the page begins another.
    const lines = Array.from({ length: CHURN }, (_, index) => {
      const number = Math.floor(Math.random() * SESSIONS);
      const event = index % 2 === 0 ? { type: "ADDED", object: session(SESSIONS + number, 0) } : { type: "DELETED", object: { ...session(number), status: { ...session(number).status, closeReason: "client_fin" } } };
      return JSON.stringify(event);
    });
    await new Promise((resume) => setTimeout(resume, 1_000));
    return route.fulfill({ contentType: "application/json", body: `${lines.join("\n")}\n` });
  }
  const begin = Number(searchParams.get("skip") ?? 0);
  const end = Math.min(SESSIONS, begin + Number(searchParams.get("limit") ?? 200));
  const items = Array.from({ length: end - begin }, (_, index) => session(begin + index));
  const more = end < SESSIONS ? { continue: String(end), remainingItemCount: SESSIONS - end } : {};
  return route.fulfill({ json: { kind: "SessionList", metadata: { resourceVersion: "1-1-1", ...more }, items } });
}

test(`${SESSIONS} sessions`, async ({ page }) => {
  test.setTimeout(900_000);
  const demo = await startDemo();
  try {
    await fromDist(page);
    await signIn(page, demo);
    await page.route(/\/sessions(\?|$)/, feed);
    await page.goto(`${new URL(page.url()).origin}/ui/#/sessions`);
    await expect(page.getByTestId("total")).toHaveText(/^200,\d{3} active sessions$|^199,\d{3} active sessions$/);
    await page.evaluate(() => {
      const held = { longest: 0, last: performance.now() };
      (window as unknown as { held: typeof held }).held = held;
      const frame = (now: number) => {
        held.longest = Math.max(held.longest, now - held.last);
        held.last = now;
        requestAnimationFrame(frame);
      };
      requestAnimationFrame(frame);
    });
    const box = page.locator(".sessions");
    const began = Date.now();
    for (let row = 0; row < SESSIONS; row += 2_000) {
      await box.evaluate((element, top) => element.scrollTo(0, top), row * 34);
      await expect(page.locator(`.sessions .session[aria-rowindex="${row + 5}"]`)).toBeVisible();
    }
    const seconds = (Date.now() - began) / 1000;
    await expect(page.locator(".sessions .session").first()).toBeVisible();
    const longest = await page.evaluate(() => (window as unknown as { held: { longest: number } }).held.longest);
    console.log(`${SESSIONS} rows were scrolled through in ${seconds.toFixed(0)} s; the page held still for ${longest.toFixed(0)} ms at most`);
    expect(longest).toBeLessThan(FREEZING_MS);
  } finally {
    await demo.stop();
  }
});
