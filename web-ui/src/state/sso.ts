// Single sign-on by authorization code. The node talks to the provider; this page only carries the code to it.
import { ask } from "../api/http";

export interface Provider {
  name: string;
  displayName: string;
}

/** A sign-in that waits for the provider's redirect. */
interface Pending {
  /** Signed by the cluster. Only this tab has it, so a code from another browser is refused. */
  transaction: string;
  /** The page to return to. */
  hash: string;
}

const PENDING = "guideway.oidc";
/** Longer than the node waits for the provider, so that its error is shown. */
const TIMEOUT = 60_000;

export async function listProviders(): Promise<Provider[]> {
  return (await ask<{ providers: Provider[] }>("/sign-in/oidc")).body.providers;
}

/** Leaves for the provider's sign-in page. */
export async function startSignIn(provider: string): Promise<void> {
  const request = { provider, redirectURI: `${location.origin}/ui/` };
  const { body } = await ask<{ url: string; transaction: string }>("/sign-in/oidc", {
    method: "POST",
    body: request,
    timeout: TIMEOUT,
  });
  const pending: Pending = { transaction: body.transaction, hash: location.hash };
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(body.url);
}

/** Finishes a sign-in if the provider has redirected to this page, and says whether it has. */
export async function finishSignIn(): Promise<boolean> {
  const response = new URLSearchParams(location.search);
  if (!response.has("state")) return false;
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? "null") as Pending | null;
  sessionStorage.removeItem(PENDING);
  // Keep the code out of the history and of copied links.
  history.replaceState(null, "", `${location.pathname}${pending?.hash ?? ""}`);
  // Anybody can send a link with these parameters, so ignore one that this tab does not await.
  if (!pending) return false;
  const error = response.get("error");
  if (error !== null)
    throw new Error(`The provider refused the sign-in: ${response.get("error_description") ?? error}`);
  const body = {
    transaction: pending.transaction,
    code: response.get("code") ?? "",
    state: response.get("state"),
    iss: response.get("iss"),
  };
  await ask("/sign-in/oidc/callback", { method: "POST", body, timeout: TIMEOUT });
  return true;
}
