// With 20,000 sessions of known rates, forwarded and proxied, every ranking shows who is busy now.
// chaos-tests/tests/dashboard.rs builds the cluster. The delays are printed, and with GUIDEWAY_SOAK=1 they must be under five seconds.
import { execFile } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync } from "node:fs";
import type { Socket } from "node:net";
import { promisify } from "node:util";
import { type Page, expect, test } from "@playwright/test";
import { binary, fromDist, signIn } from "./demo";
import { hold } from "./tcp";

const given = (name: string): string => process.env[`GUIDEWAY_${name}`] ?? "";
const guideway = async (line: string) => (await promisify(execFile)(binary, line.split(" "))).stdout;

const ADDRESS = given("ADDRESS");
const [LARGEST = "", SECOND = "", THIRD = "", BACKGROUND = "", FORWARDED = "", PROXIED = "", SLEEPER = ""] =
  given("CLIENTS").split(" ");
const [NAT_PORT, PROXY_PORT] = [7000, 7001];
const KIB = 1024;
const TICK_MS = 100;
const LIMIT_MS = 5_000;

/** The bytes per second that each connection sends. Its server echoes them. */
const senders = new Map<Socket, number>();

function sendAtKnownRates(): void {
  let last = performance.now();
  setInterval(() => {
    const seconds = (performance.now() - last) / 1000;
    last += seconds * 1000;
    for (const [socket, rate] of senders) socket.write(Buffer.alloc(Math.round(rate * seconds), "x"));
  }, TICK_MS).unref();
}

async function inBatches<T>(count: number, open: (number: number) => Promise<T>): Promise<T[]> {
  const opened: T[] = [];
  while (opened.length < count) {
    const length = Math.min(100, count - opened.length);
    opened.push(...(await Promise.all(Array.from({ length }, (_, index) => open(opened.length + index)))));
  }
  console.log(`opened ${count} sessions`);
  return opened;
}

/** The flow outlasts its socket, until its idle timeout. */
async function openFlow(port: number, client: string, clientPort: number): Promise<void> {
  const socket = createSocket("udp4");
  await once(socket.bind(clientPort, client), "listening");
  const send = () => socket.send("x", port, ADDRESS);
  const repeats = setInterval(send, 1_000);
  send();
  await once(socket, "message");
  clearInterval(repeats);
  socket.close();
}

const firstRow = (page: Page) => page.locator(".sessions .session:not(.closed), tbody tr").first();

/** Waits until each view has this client on top, with this rate within a fifth if it shows one. */
async function expectLeader(change: string, views: Page[], client: string, rate: number): Promise<void> {
  const began = Date.now();
  const follow = async (page: Page) => {
    const isRight = async () => {
      const text = await firstRow(page).innerText();
      const shown = [...text.matchAll(/([\d.]+) (|Ki|Mi)B\/s/g)].map(
        ([, amount, unit]) => Number(amount) * KIB ** ["", "Ki", "Mi"].indexOf(unit ?? ""),
      );
      const total = shown.reduce((sum, one) => sum + one, 0);
      return (text.trim().split(/[:\s]/)[0] === client && Math.abs(total / (2 * rate) - 1) < 0.2) || text;
    };
    await expect.poll(isRight, { intervals: [100], message: `${change}: ${page.url()}` }).toBe(true);
    return Date.now() - began;
  };
  const delays = await Promise.all(views.map(follow));
  console.log(`${change}: right after ${delays.join(" and ")} ms`);
  if (process.env.GUIDEWAY_SOAK === "1") expect(Math.max(...delays)).toBeLessThan(LIMIT_MS);
  await expect.poll(topOfCommand).toBe(client);
}

async function topOfCommand(): Promise<string | undefined> {
  const { items } = JSON.parse(await guideway("sessions top --once --limit 1 -o json")) as {
    items: { client: string }[];
  };
  return items[0]?.client.split(":")[0];
}

test("the top of every ranking follows the traffic, on first opening and through a power cut", async ({ context }) => {
  test.setTimeout(600_000);
  await inBatches(12_000, (number) => openFlow(NAT_PORT, LARGEST, 2_000 + number));
  await inBatches(3_000, (number) => openFlow(PROXY_PORT, SECOND, 2_000 + number));
  await inBatches(2_897, () => hold(ADDRESS, NAT_PORT, THIRD));
  await inBatches(2_000, () => hold(ADDRESS, PROXY_PORT, THIRD));
  const background = await inBatches(100, (number) => hold(ADDRESS, number % 2 ? NAT_PORT : PROXY_PORT, BACKGROUND));
  const forwarded = await hold(ADDRESS, NAT_PORT, FORWARDED);
  const proxied = await hold(ADDRESS, PROXY_PORT, PROXIED);
  const sleeper = await hold(ADDRESS, NAT_PORT, SLEEPER);
  // Over its life, this client has by far the highest mean.
  await new Promise((sent) => sleeper.write(Buffer.alloc(200 * KIB * KIB, "x"), sent));
  background.forEach((socket) => senders.set(socket, 200));
  senders.set(forwarded, 300 * KIB).set(proxied, 100 * KIB);
  sendAtKnownRates();
  await expect.poll(topOfCommand).toBe(FORWARDED);

  const token = (await guideway("token create jane --role view")).trim();
  const open = async (place: string, isFirst = false) => {
    const page = await context.newPage();
    await fromDist(page);
    if (isFirst) await signIn(page, { dashboard: given("DASHBOARD"), token });
    await page.goto(`${given("DASHBOARD")}#/sessions?${place}`);
    return page;
  };
  const list = await open("sort=-rate", true);
  await expect(list.getByTestId("total")).toHaveText("20,000 active sessions");
  const groups = await open("group=client&rank=throughput");
  for (const page of [list, groups]) expect(await firstRow(page).innerText()).toContain(FORWARDED);
  const bySessions = await open("group=client");
  const leaders = bySessions.locator("tbody tr:nth-child(-n+3) td:nth-child(-n+2)");
  await expect(leaders).toHaveText([LARGEST, "12,000", THIRD, "4,897", SECOND, "3,000"]);
  expect(await guideway("sessions top --by sessions --once")).toMatch(new RegExp(`CLIENT\n12000 .* ${LARGEST}\n4897 `));
  await bySessions.close();
  const views = [list, groups];
  await expectLeader("the first opening", views, FORWARDED, 300 * KIB);
  await list.screenshot({ path: "test-results/pages/ranking.png" });

  senders.delete(forwarded);
  await expectLeader("the busiest falls silent", views, PROXIED, 100 * KIB);
  senders.set(sleeper, 200 * KIB);
  await expectLeader("an old, idle connection sends the most", views, SLEEPER, 200 * KIB);
  senders.set(proxied, 400 * KIB);
  await expectLeader("a proxied connection overtakes it", views, PROXIED, 400 * KIB);

  const ended = new Promise((resolve) => proxied.once("close", resolve));
  process.stdout.write("cut the power\n");
  await expect.poll(() => existsSync(given("POWER_CUT")), { intervals: [20] }).toBe(true);
  await expectLeader("the node of all sessions is lost", views, SLEEPER, 200 * KIB);
  await ended;
  for (const page of views) await expect(page.getByText(`no response from ${given("VICTIM")}`)).toBeVisible();
  await list.screenshot({ path: "test-results/pages/ranking-without-a-node.png" });
});
