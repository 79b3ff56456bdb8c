// Who is signed in. The token is shown to the node once, and a cookie that no script can read stands for it from then on.
import { ApiError, ask } from "../api/http";
import { chooseNamespace, namespaceStore } from "./objects";
import { forgetOthers } from "./remembered";
import { finishSignIn } from "./sso";
import { Store } from "./store";
import { formatPlace, parsePlace } from "./route";

export type Account =
  | { state: "asking" }
  | { state: "out"; why?: string }
  | { state: "in"; user: string; groups: string[]; namespaces: string[]; ends?: string };

interface Who {
  user: string;
  groups: string[];
  /** The only namespaces in which the user has a role; absent with a role in the whole cluster. */
  namespaces?: string[];
  ends?: string;
}

export const account = new Store<Account>({ state: "asking" });

/** How often the cookie is renewed: well before half of its fifteen minutes. */
const RENEW_EVERY = 5 * 60_000;
/** How often the pass to another node is renewed; it is good for two minutes. */
const PASS_EVERY = 40_000;
/** Where a page that has come from another node says so. */
const CAME_FROM = "guideway.came-from";
/** Where a page says why its session has ended, for the page that is loaded next. */
const ENDED = "guideway.ended";

let pass: string | undefined;
let isSigningOut = false;

/** What takes this page to another node, if it has one. */
export const currentPass = (): string | undefined => pass;

/** Finds out who is signed in; a page that has come from another node signs in with its pass. */
export async function begin(): Promise<void> {
  try {
    // Reload, because the Content Security Policy names the other nodes only to a signed-in user.
    if (await finishSignIn()) return location.reload();
  } catch (error) {
    return account.set({ state: "out", why: error instanceof Error ? error.message : String(error) });
  }
  const why = sessionStorage.getItem(ENDED);
  sessionStorage.removeItem(ENDED);
  if (why) return account.set({ state: "out", why });
  const place = parsePlace(location.hash);
  const brought = place.query.get("pass");
  const from = place.query.get("from");
  if (brought !== null || from !== null) {
    // A pass is not left where it could be copied with the address.
    const rest = Object.fromEntries([...place.query].filter(([name]) => !["pass", "from", "in"].includes(name)));
    history.replaceState(null, "", formatPlace(place.parts, rest));
    if (from) {
      sessionStorage.setItem(CAME_FROM, from);
      // Browsers remember it for each address, and what is remembered for this one is from another time.
      chooseNamespace(place.query.get("in") ?? undefined);
    }
  }
  if (await isKnown()) return;
  if (brought) {
    try {
      await ask<Who>("/sign-in", { method: "POST", headers: { Authorization: `Guideway-Pass ${brought}` } });
      location.reload();
      return;
    } catch (error) {
      account.set({ state: "out", why: error instanceof Error ? error.message : String(error) });
      return;
    }
  }
  // The session has ended while no page was open.
  if (forgetOthers()) return location.reload();
  account.set({ state: "out" });
}

async function isKnown(): Promise<boolean> {
  try {
    const { body } = await ask<Who>("/sign-in");
    take(body);
    return true;
  } catch (error) {
    if (error instanceof ApiError && error.code === 401) return false;
    account.set({ state: "out", why: error instanceof Error ? error.message : String(error) });
    return true;
  }
}

function take(who: Who): void {
  // Somebody else may have signed in on another tab.
  if (forgetOthers(who.user)) return location.reload();
  const { namespaces = [] } = who;
  if (namespaces.length > 0 && !namespaces.includes(namespaceStore.get() ?? "")) chooseNamespace(namespaces[0]);
  account.set({ state: "in", user: who.user, groups: who.groups, namespaces, ...(who.ends ? { ends: who.ends } : {}) });
  void renewPass();
}

/** Signs in with a token. The page is then loaded anew: only who is signed in is told where the other nodes are. */
export async function signIn(token: string): Promise<void> {
  // Chat programs and documents add invisible characters and line breaks to what is copied.
  const clean = token.replace(/[\s\p{C}]/gu, "");
  const foreign = /[^!-~]/u.exec(clean)?.[0];
  if (foreign) throw new Error(`The token has the character “${foreign}”, which no token has. Copy it again.`);
  await ask<Who>("/sign-in", { method: "POST", headers: { Authorization: `Bearer ${clean}` } });
  location.reload();
}

/** Ends every cookie of the token, on every node. What the page has read and what was typed goes with it; if it fails, who is
 * signed in still is, and is told so. */
export async function signOut(): Promise<void> {
  isSigningOut = true;
  try {
    await ask("/sign-in", { method: "DELETE" });
    end();
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.code === 401) return end();
    // The node clears this browser's cookie even if the cluster cannot revoke the others.
    const hasCookie = await ask("/sign-in").then(() => true, (refusal: unknown) => !(refusal instanceof ApiError && refusal.code === 401));
    if (hasCookie) throw error;
    end(`You are signed out in this browser, but other sign-ins with your token stay valid until they expire: ${error.message}`);
  } finally {
    isSigningOut = false;
  }
}

/** Forgets all of the session. Loading the page anew also drops what it has read. */
function end(why?: string): void {
  account.set({ state: "asking" });
  pass = undefined;
  forgetOthers();
  if (why) sessionStorage.setItem(ENDED, why);
  history.replaceState(null, "", location.pathname);
  location.reload();
}

/** The node that this page has come from, said once. */
export function cameFrom(): string | undefined {
  const from = sessionStorage.getItem(CAME_FROM) ?? undefined;
  sessionStorage.removeItem(CAME_FROM);
  return from;
}

export function unauthorized(): void {
  if (account.get().state === "in" && !isSigningOut) end("Your sign-in has expired or was revoked. Sign in again.");
}

async function renew(): Promise<void> {
  if (account.get().state !== "in") return;
  try {
    take((await ask<Who>("/sign-in")).body);
  } catch (error) {
    if (error instanceof ApiError && error.code === 401) unauthorized();
  }
}

async function renewPass(): Promise<void> {
  if (account.get().state !== "in") return;
  try {
    pass = (await ask<{ pass: string }>("/sign-in/pass", { method: "POST" })).body.pass;
  } catch (error) {
    // Who is signed in by a certificate has no pass and needs none.
    if (error instanceof ApiError) pass = undefined;
  }
}

export function keepSignedIn(): void {
  setInterval(() => void renew(), RENEW_EVERY);
  setInterval(() => void renewPass(), PASS_EVERY);
}
