// A sign-in button for each OIDCProvider.
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { listProviders, startSignIn } from "../state/sso";

export function ProviderButtons({ onError }: { onError: (message: string | undefined) => void }) {
  const { data: providers = [] } = useQuery({ queryKey: ["oidc-providers"], queryFn: listProviders });
  const [busy, setBusy] = useState(false);
  if (providers.length === 0) return null;
  const start = async (name: string) => {
    setBusy(true);
    onError(undefined);
    try {
      await startSignIn(name);
    } catch (error) {
      onError(error instanceof Error ? error.message : String(error));
    }
    // Also after success, because the Back button can restore this page as it is.
    setBusy(false);
  };
  return (
    <div className="stack tight">
      {providers.map(({ name, displayName }) => (
        <button key={name} type="button" className="button primary" disabled={busy} onClick={() => void start(name)}>
          Sign in with {displayName}
        </button>
      ))}
      <p className="quiet small">Or use an API token.</p>
    </div>
  );
}
