// A real OpenID Connect provider, npm's oidc-provider, on loopback and behind a private CA.
import { execFileSync } from "node:child_process";
import { type KeyObject, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import Provider, { type Configuration } from "oidc-provider";
import { portOf } from "./tcp";

export const CLIENT_SECRET = "s3cret+with/reserved:characters";
export const SCOPES = ["email", "groups"];

/** The claims of each account, besides `sub` and `email`. */
const ACCOUNTS: Record<string, object> = {
  jane: { email_verified: true, groups: ["operators"] },
  mallory: { email_verified: true, groups: ["system:masters"] },
  unverified: { email_verified: false, groups: ["operators"] },
};

interface SigningKey {
  kid: string;
  key: KeyObject;
}

export interface Idp {
  issuer: string;
  /** PEM of its CA. */
  authority: string;
  /** Lifetime in seconds of the ID tokens that it issues from now on. */
  idTokenLifetime: number;
  /** While it is down, it closes every connection. */
  down: boolean;
  /** Whether it knows no account any more. */
  hasDisabledAccounts: boolean;
  /** An HTTP status and an error code with which it answers every request for tokens. */
  refusal: [number, string] | null;
  /** How many requests got that answer. */
  refusals: number;
  /** How many refresh tokens it has redeemed. */
  refreshes: number;
  /** How many refresh tokens it has revoked on request. */
  revocations: number;
  /** Replaces its signing key, and withdraws the old one. */
  rotateKey(): void;
  /** An ID token for jane with its current key, for claims and headers that it would never issue itself. */
  mint(claims?: object, header?: object): string;
  stop(): void;
}

export async function startIdp(directory: string, redirectUris: string[]): Promise<Idp> {
  const { authority, ...tls } = certificates(directory);
  const server = createServer(tls);
  await once(server.listen(0, "127.0.0.1"), "listening");
  let signing = signingKey();
  const idp: Idp = {
    issuer: `https://127.0.0.1:${portOf(server)}`,
    authority,
    idTokenLifetime: 3600,
    down: false,
    hasDisabledAccounts: false,
    refusal: null,
    refusals: 0,
    refreshes: 0,
    revocations: 0,
    rotateKey() {
      signing = signingKey();
      provider = create();
    },
    mint(claims = {}, header = {}) {
      const now = Math.floor(Date.now() / 1000);
      const payload = {
        iss: idp.issuer,
        aud: "dashboard",
        sub: "jane",
        iat: now,
        exp: now + 3600,
        email: "jane@example.com",
        ...ACCOUNTS.jane,
        ...claims,
      };
      const signed = [{ alg: "RS256", kid: signing.kid, ...header }, payload]
        .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
        .join(".");
      return `${signed}.${sign("sha256", Buffer.from(signed), signing.key).toString("base64url")}`;
    },
    stop: () => server.close().closeAllConnections(),
  };
  const create = () =>
    new Provider(idp.issuer, configuration(idp, signing, redirectUris))
      .on("grant.revoked", (context) => {
        if (context.oidc.route === "revocation") idp.revocations += 1;
      })
      .on("refresh_token.consumed", () => void (idp.refreshes += 1));
  let provider = create();
  server.on("request", (request: IncomingMessage, response: ServerResponse) => {
    if (idp.down) request.socket.destroy();
    else if (idp.refusal && request.url === "/token") {
      idp.refusals += 1;
      response
        .writeHead(idp.refusal[0], { "Content-Type": "application/json" })
        .end(JSON.stringify({ error: idp.refusal[1] }));
    }
    // Two broken issuers.
    else if (request.url?.startsWith("/moved/"))
      response.writeHead(302, { Location: `${idp.issuer}/.well-known/openid-configuration` }).end();
    else if (request.url?.startsWith("/huge/")) response.end(Buffer.alloc(2 << 20, " "));
    else if (request.url?.startsWith("/interaction/")) void interact(provider, request, response);
    else void provider.callback()(request, response);
  });
  return idp;
}

function signingKey(): SigningKey {
  return { kid: randomUUID(), key: generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey };
}

export function certificates(directory: string) {
  const request = (name: string, ...rest: string[]) => {
    const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-keyout", `${name}.key`];
    execFileSync(
      "openssl",
      ["req", "-x509", "-nodes", ...key, "-subj", `/CN=${name}`, "-out", `${name}.crt`, ...rest],
      { cwd: directory, stdio: "pipe" },
    );
  };
  request("idp-ca");
  request(
    "idp",
    "-CA",
    "idp-ca.crt",
    "-CAkey",
    "idp-ca.key",
    "-addext",
    "subjectAltName=IP:127.0.0.1",
    "-addext",
    "basicConstraints=CA:FALSE",
  );
  const read = (name: string) => readFileSync(join(directory, name), "utf8");
  return { authority: read("idp-ca.crt"), cert: read("idp.crt"), key: read("idp.key") };
}

/** The library's own pages load fonts from the internet, so each is replaced. */
function configuration(idp: Idp, { kid, key }: SigningKey, redirectUris: string[]): Configuration {
  const page = (context: { body: unknown }, html: string) => void (context.body = `<!doctype html>${html}`);
  return {
    clients: [
      {
        client_id: "dashboard",
        client_secret: CLIENT_SECRET,
        redirect_uris: redirectUris,
        grant_types: ["authorization_code", "refresh_token"],
      },
      {
        client_id: "cli",
        application_type: "native",
        token_endpoint_auth_method: "none",
        redirect_uris: ["http://127.0.0.1/callback"],
        grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
      },
    ],
    jwks: { keys: [{ ...key.export({ format: "jwk" }), kid }] },
    cookies: { keys: ["test"] },
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    conformIdTokenClaims: false,
    pkce: { required: () => true },
    rotateRefreshToken: true,
    ttl: {
      IdToken: () => idp.idTokenLifetime,
      AccessToken: 3600,
      AuthorizationCode: 600,
      DeviceCode: 600,
      Grant: 3600,
      Interaction: 600,
      RefreshToken: 3600,
      Session: 3600,
    },
    findAccount: (_context, sub) =>
      idp.hasDisabledAccounts
        ? undefined
        : { accountId: sub, claims: () => ({ sub, email: `${sub}@example.com`, ...ACCOUNTS[sub] }) },
    renderError: (context, error) => page(context, `<pre>${JSON.stringify(error)}</pre>`),
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (context, form) =>
          page(context, `${form}<button form="op.deviceInputForm">Continue</button>`),
        userCodeConfirmSource: (context, form) =>
          page(context, `${form}<button form="op.deviceConfirmForm">Confirm</button>`),
        successSource: (context) => page(context, "<p>Device approved</p>"),
      },
    },
  };
}

/** The login and consent page. */
async function interact(provider: Provider, request: IncomingMessage, response: ServerResponse): Promise<void> {
  if (request.method === "GET") {
    response.setHeader("Content-Type", "text/html");
    response.end(
      '<!doctype html><form method="post"><label>Account <input name="account"></label><button>Allow</button></form>',
    );
    return;
  }
  const accountId = new URLSearchParams(await text(request)).get("account");
  if (!accountId)
    return provider.interactionFinished(request, response, {
      error: "access_denied",
      error_description: "the user declined",
    });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: String(params.client_id) });
  grant.addOIDCScope(String(params.scope));
  return provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  });
}
