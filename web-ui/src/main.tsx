// Where the page begins.
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { ApiError, listen } from "./api/http";
import { App } from "./app";
import { begin, keepSignedIn, unauthorized } from "./state/account";
import { answered, stale, unanswered } from "./state/link";
import { applyTheme } from "./state/theme";
import "./style/tokens.css";
import "./style/base.css";

applyTheme();
listen({ answered, unanswered, unauthorized, stale });
void begin();
keepSignedIn();

const client = new QueryClient({
  defaultOptions: {
    queries: {
      // What the server has decided is not asked again; a node that is gone is looked after by the link.
      retry: (failures, error) => !(error instanceof ApiError && error.code < 500) && failures < 2,
      retryDelay: 1_000,
      refetchOnWindowFocus: true,
    },
  },
});

const root = document.getElementById("root");
if (root) {
  createRoot(root).render(
    <StrictMode>
      <QueryClientProvider client={client}>
        <App />
      </QueryClientProvider>
    </StrictMode>,
  );
}
