// A demo of three nodes with traffic, as `make demo` starts it, on addresses of its own.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createConnection } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { type Page, expect } from "@playwright/test";

export interface DemoNode {
  name: string;
  pid: number;
  address: string;
  api: string;
}

export interface Demo {
  dashboard: string;
  token: string;
  nodes: DemoNode[];
  kubeconfig: string;
  /** A token of somebody else. */
  tokenOf(user: string): string;
  /** What kubectl prints. */
  kubectl(args: string[], input?: string): string;
  /** The standard output of a `guideway` command. */
  guideway(args: string[], input?: string): string;
  /** A session from an address of one's own, which nobody ends but who is told to; those of the demo end by themselves. */
  connect(from: string): Promise<Visit>;
  stop(): Promise<void>;
}

export interface Visit {
  /** Settled when the session has ended. */
  closed: Promise<void>;
  end(): void;
}

/** Port of the demo's listener for sessions that stay, on every node. */
const STAYING = 7411;
/** Addresses that are tried, should one be taken. */
const TRIES = 5;
const START_DEADLINE = 90_000;

const target = process.env.CARGO_TARGET_DIR ?? fileURLToPath(new URL("../../target", import.meta.url));
export const binary = process.env.GUIDEWAY ?? `${target}/debug/guideway`;

export async function startDemo({ traffic = true } = {}): Promise<Demo> {
  let said = "";
  for (let round = 0; round < TRIES; round += 1) {
    const base = `127.${100 + Math.floor(Math.random() * 100)}.${1 + Math.floor(Math.random() * 250)}.1`;
    const folder = mkdtempSync(join(tmpdir(), "guideway-e2e-"));
    const ready = join(folder, "ready.json");
    const child = spawn(binary, ["demo", ...(traffic ? ["--traffic"] : []), "--base-address", base, "--ready-file", ready], { stdio: ["ignore", "pipe", "pipe"] });
    const output = collect(child);
    if (await until(() => existsSync(ready) && output().includes("gwt_"), () => child.exitCode !== null)) {
      const { dashboard, kubeconfig, nodes } = JSON.parse(readFileSync(ready, "utf8")) as { dashboard: string | null; kubeconfig: string; nodes: DemoNode[] };
      const token = /gwt_\S+/.exec(output())?.[0];
      if (!dashboard || !token) throw new Error(`the demo has no dashboard: run \`make ui\`, then build\n${output()}`);
      const tokenOf = (user: string) => {
        const printed = execFileSync(binary, ["token", "create", user, "--kubeconfig", kubeconfig], { encoding: "utf8" });
        return /gwt_\S+/.exec(printed)?.[0] ?? "";
      };
      const kubectl = (args: string[], input = "") => execFileSync("kubectl", args, { env: { ...process.env, KUBECONFIG: kubeconfig }, encoding: "utf8", input, stdio: "pipe" });
      const guideway = (args: string[], input = "") => execFileSync(binary, args, { env: { ...process.env, KUBECONFIG: kubeconfig }, encoding: "utf8", input, stdio: "pipe" });
      return { dashboard, token, nodes, kubeconfig, tokenOf, kubectl, guideway, connect: (from) => connect(base, from), stop: () => stop(child, folder) };
    }
    said = output();
    await stop(child, folder);
  }
  throw new Error(`no demo started in ${TRIES} tries; the last said:\n${said}`);
}

async function connect(node: string, from: string): Promise<Visit> {
  const socket = createConnection({ host: node, port: STAYING, localAddress: from });
  const closed = new Promise<void>((resolve) => socket.once("close", () => resolve()));
  // The endpoint greets who says nothing: then the session has come so far.
  await new Promise((resolve, reject) => socket.once("data", resolve).on("error", reject));
  socket.resume();
  return { closed, end: () => socket.destroy() };
}

function collect(child: ChildProcess): () => string {
  let text = "";
  child.stdout?.on("data", (piece: Buffer) => (text += piece.toString()));
  child.stderr?.on("data", (piece: Buffer) => (text += piece.toString()));
  return () => text;
}

async function until(done: () => boolean, ended: () => boolean): Promise<boolean> {
  const deadline = Date.now() + START_DEADLINE;
  while (Date.now() < deadline) {
    if (done()) return true;
    if (ended()) return false;
    await new Promise((resume) => setTimeout(resume, 50));
  }
  return false;
}

async function stop(child: ChildProcess, folder: string): Promise<void> {
  if (child.exitCode === null) {
    const ended = new Promise((resume) => child.once("exit", resume));
    child.kill("SIGTERM");
    await ended;
  }
  rmSync(folder, { recursive: true, force: true });
}

/** Opens the dashboard, and waits until the cluster is there. */
export async function signIn(page: Page, demo: Pick<Demo, "dashboard" | "token">, token = demo.token): Promise<void> {
  await page.goto(demo.dashboard);
  await page.getByLabel("API token").fill(token);
  await page.getByRole("button", { name: "Sign in", exact: true }).click();
  await expect(page.getByRole("heading", { level: 1, name: "Overview" })).toBeVisible({ timeout: 60_000 });
}

/** With GUIDEWAY_UI_DIST=1 the files are those of dist, with the node's headers, so that looking at a change needs no build of Guideway. */
export async function fromDist(page: Page): Promise<void> {
  if (process.env.GUIDEWAY_UI_DIST !== "1") return;
  const types: Record<string, string> = { html: "text/html", js: "text/javascript", css: "text/css", svg: "image/svg+xml" };
  await page.route("**/ui/**", async (route) => {
    const name = new URL(route.request().url()).pathname.replace("/ui/", "") || "index.html";
    const file = fileURLToPath(new URL(`../dist/${name}`, import.meta.url));
    const { headers } = name === "index.html" ? await route.fetch().then((answer) => ({ headers: answer.headers() })) : { headers: {} };
    const policy = (headers as Record<string, string>)["content-security-policy"];
    await route.fulfill({
      body: readFileSync(file),
      contentType: types[name.split(".").pop() ?? ""] ?? "text/plain",
      headers: policy ? { "content-security-policy": policy } : {},
    });
  });
}
