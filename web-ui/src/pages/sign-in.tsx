// Signs in through an OIDCProvider, or with an API token.
import { type FormEvent, useState } from "react";
import { ApiError } from "../api/http";
import { Command } from "../parts/basics";
import { Mark } from "../parts/icon";
import { ProviderButtons } from "../parts/sso";
import { signIn } from "../state/account";

export function SignInPage({ why }: { why?: string | undefined }) {
  const [token, setToken] = useState("");
  const [busy, setBusy] = useState(false);
  const [fault, setFault] = useState(why);
  const submit = async (event: FormEvent) => {
    event.preventDefault();
    setBusy(true);
    setFault(undefined);
    try {
      await signIn(token);
    } catch (error) {
      const refused = error instanceof ApiError && error.code === 401;
      const message = error instanceof Error ? error.message : String(error);
      setFault(refused ? "Authentication failed: the token is invalid, expired or revoked." : message);
      setBusy(false);
    }
  };
  return (
    <main className="sign-in">
      <section className="card">
        <div className="row">
          <Mark />
          <h1>Sign in to Guideway</h1>
        </div>
        <ProviderButtons onError={setFault} />
        <form className="stack tight" onSubmit={(event) => void submit(event)}>
          <input type="text" name="username" autoComplete="username" defaultValue="guideway" hidden readOnly />
          <label className="field">
            API token
            <input
              className={fault && token ? "input mono bad" : "input mono"}
              type="password"
              autoComplete="current-password"
              placeholder="gwt_…"
              value={token}
              onChange={(event) => setToken(event.target.value)}
              aria-describedby="sign-in-fault"
              autoFocus
              required
            />
          </label>
          {fault && (
            <div className="said bad" id="sign-in-fault" role="alert">
              {fault}
            </div>
          )}
          <button type="submit" className="button primary" disabled={busy || token.trim() === ""}>
            {busy ? "Signing in…" : "Sign in"}
          </button>
        </form>
        <p className="quiet small">
          Signing in sets an HttpOnly cookie; signing out revokes it on every node. No token yet? On a machine with an
          administrator’s kubeconfig:
        </p>
        <Command text="guideway token create jane --role view" />
        <p className="quiet small">The role can be view, operator, edit, admin or cluster-admin.</p>
        <p className="quiet small">Server: {location.host}</p>
      </section>
    </main>
  );
}
