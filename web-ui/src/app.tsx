// The frame around every page.
import { Component, type ReactNode, Suspense, useEffect, useState } from "react";
import { ApiError } from "./api/http";
import { resources } from "./api/resources";
import type { Thing } from "./api/types";
import { Badge, Loading } from "./parts/basics";
import { ChangeBanners } from "./parts/change-banners";
import { QuorumBanner } from "./parts/quorum-banner";
import { Icon, Mark } from "./parts/icon";
import { Toasts, say } from "./parts/toast";
import { account, cameFrom, signOut } from "./state/account";
import { draft, isUnsent } from "./state/draft";
import { moment } from "./state/format";
import { addressAt, link, peers, remember, rememberPolicy, servedBy } from "./state/link";
import { useNodes } from "./state/live";
import { chooseNamespace, useNamespace, useObjects } from "./state/objects";
import { usePlace } from "./state/route";
import { useStore } from "./state/store";
import { type Theme, chooseTheme, theme } from "./state/theme";
import { CurrentPage, PageTabs, SectionLinks, useCurrent } from "./navigation";
import { SignInPage } from "./pages/sign-in";

export function App() {
  const who = useStore(account);
  if (who.state === "asking") return <Loading what="the dashboard" />;
  if (who.state === "out") return <SignInPage why={who.why} />;
  return (
    <>
      <Shell user={who.user} namespaces={who.namespaces} />
      <Toasts />
    </>
  );
}

function Shell({ user, namespaces }: { user: string; namespaces: string[] }) {
  const place = usePlace();
  const [open, setOpen] = useState(false);
  const { data, error } = useNodes();
  const nodes = data?.items;
  const mayNotList = error instanceof ApiError && error.code === 403;
  const { section, page } = useCurrent();
  const title = place.parts.length > 2 ? place.parts.slice(1, 3).join("/") : page === section?.pages[0] ? section?.title : page?.title;
  const serving = servedBy(useStore(peers), location.host)?.name ?? location.host;
  const version = nodes?.find((node) => node.metadata?.name === serving)?.status?.version;
  useEffect(() => {
    if (nodes) remember(nodes);
  }, [nodes]);
  useEffect(() => {
    if (mayNotList) void rememberPolicy().catch(() => undefined);
  }, [mayNotList]);
  useEffect(() => {
    const from = cameFrom();
    if (from) say(`${from} is unreachable, so the dashboard moved to ${location.host}.`, "info", 15_000);
  }, []);
  useEffect(() => {
    document.title = `${title ?? "Not found"} · Guideway`;
    setOpen(false);
  }, [title]);
  return (
    <div className="shell">
      <aside className={open ? "side" : "side closed"}>
        <div className="brand">
          <Mark />
          Guideway
          <button type="button" className="button quiet menu-button" aria-expanded={open} onClick={() => setOpen(!open)} aria-label="Menu">
            <Icon name="menu" />
          </button>
        </div>
        <SectionLinks />
        <div className="side-foot">
          <span>
            Served by <strong>{serving}</strong>
            {version ? `, version ${version}` : ""}
          </span>
          <ThemeChoice />
        </div>
      </aside>
      <div className="grow">
        <LinkBanner />
        <QuorumBanner mayListNodes={!mayNotList} />
        <header className="top">
          {namespaces.length > 0 ? <NamespaceList names={namespaces} /> : <NamespaceChoice />}
          <span className="grow" />
          <LinkState />
          <span className="small quiet hide-phone">{user}</span>
          <button type="button" className="button quiet" onClick={() => void signOut().catch((error: unknown) => say(`Sign-out failed: ${error instanceof Error ? error.message : String(error)}`, "bad"))}>
            Sign out
          </button>
        </header>
        <ChangeBanners />
        <main className="main" id="main">
          <PageTabs />
          <Boundary key={place.parts.join("/")}>
            <Suspense fallback={<Loading what="the page" />}>
              <CurrentPage />
            </Suspense>
          </Boundary>
        </main>
      </div>
    </div>
  );
}

function ThemeChoice() {
  const now = useStore(theme);
  const next: Record<Theme, Theme> = { system: "dark", dark: "light", light: "system" };
  return (
    <button type="button" className="button quiet tiny" onClick={() => chooseTheme(next[now])} aria-label={`Theme: ${now}; change`}>
      <Icon name={now === "light" ? "sun" : "moon"} />
      Theme: {now}
    </button>
  );
}

function NamespaceChoice() {
  const chosen = useNamespace();
  const { items, state } = useObjects<Thing>(resources.namespace);
  const names = items.flatMap((one) => one.metadata?.name ?? []);
  if (state === "refused" || (chosen && !names.includes(chosen) && state === "live")) {
    return (
      <label className="row small">
        Namespace
        <input className="input" defaultValue={chosen ?? ""} placeholder="all" onKeyDown={(event) => event.key === "Enter" && event.currentTarget.blur()} onBlur={(event) => chooseNamespace(event.target.value.trim() || undefined)} />
      </label>
    );
  }
  return <NamespaceList names={names} hasAll />;
}

function NamespaceList({ names, hasAll = false }: { names: string[]; hasAll?: boolean }) {
  const chosen = useNamespace();
  return (
    <label className="row small">
      Namespace
      <select className="input" value={chosen ?? ""} onChange={(event) => chooseNamespace(event.target.value || undefined)}>
        {hasAll && <option value="">all</option>}
        {[...new Set([...names, ...(chosen ? [chosen] : [])])].map((name) => (
          <option key={name}>{name}</option>
        ))}
      </select>
    </label>
  );
}

function LinkState() {
  const now = useStore(link);
  return now.state === "up" ? (
    <Badge tone="good" dot title={`Connected to ${location.host}`}>
      live
    </Badge>
  ) : (
    <Badge tone="bad" dot>
      disconnected
    </Badge>
  );
}

/** The node that serves the page is gone: says so, and where to go on. */
function LinkBanner() {
  const now = useStore(link);
  const all = useStore(peers);
  const stays = isUnsent(useStore(draft));
  if (now.state === "up") return null;
  const own = servedBy(all, location.host);
  const others = all.filter((peer) => peer !== own);
  return (
    <div className="banner" role="alert">
      <Icon name="warn" />
      <span>
        <strong>This page lost its node, {own?.name ?? location.host},</strong> at {moment(now.since)}, so its data is stale. That alone does not stop your
        services.{" "}
        {stays ? (
          <>
            Moving to another node would lose your draft in <a href="#/apply">Apply YAML</a>. Copy it, then continue at:
          </>
        ) : now.tried ? (
          "The browser reaches no other node, or does not trust the cluster’s CA. Continue at:"
        ) : (
          "Looking for another node…"
        )}
      </span>
      {others.map((peer) => (
        <a key={peer.name} className="button" href={addressAt(peer)}>
          {peer.name}
        </a>
      ))}
    </div>
  );
}

/** A fault in one page leaves the others alone. */
class Boundary extends Component<{ children: ReactNode }, { fault?: Error }> {
  override state: { fault?: Error } = {};

  static getDerivedStateFromError(fault: Error) {
    return { fault };
  }

  override render() {
    const { fault } = this.state;
    if (!fault) return this.props.children;
    return (
      <div className="said bad" role="alert">
        <strong>This page failed to load.</strong>
        <div>{fault.message}</div>
        <button type="button" className="button" onClick={() => location.reload()}>
          Reload
        </button>
      </div>
    );
  }
}
