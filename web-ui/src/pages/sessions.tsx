// Every live session of the cluster: filtered and sorted by the server, drawn only where one looks.
import { useVirtualizer } from "@tanstack/react-virtual";
import { useEffect, useRef, useState } from "react";
import { resources } from "../api/resources";
import { Badge, Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { ActionDialog } from "../parts/dialog";
import { Icon } from "../parts/icon";
import { SessionGroups } from "../parts/session-groups";
import { closeSessions } from "../state/close-sessions";
import { closedFilterOf } from "../state/closed-filter";
import { bytes, count, counted, moment, rate, shortDuration, withServer } from "../state/format";
import { type Common, groupsCommand } from "../state/groups";
import { useNodes } from "../state/live";
import { useNamespace } from "../state/objects";
import { useMay } from "../state/rights";
import { formatPlace, go, replaceQuery, usePlace } from "../state/route";
import { FILTER_WORDS, type SessionFilter, parseFilter } from "../state/session-filter";
import { EMPTY, type Feed, SessionFeed } from "../state/session-feed";
import type { Row } from "../state/session-rows";
import { CHOICES, isError, stateLabel } from "../state/session-words";
import { quoted, within } from "../state/shell";
import { Store, useStore } from "../state/store";

const GROUPINGS = [
  { value: "", text: "none" },
  { value: "client", text: "client" },
  { value: "endpoint", text: "endpoint" },
  { value: "route", text: "route" },
  { value: "node", text: "node" },
  { value: "listener", text: "listener" },
] as const;

const TYPING = 300;
const HEIGHT = 34;
/** Narrowest table in pixels; a narrower place scrolls. */
const LEAST = 1016;

interface Column {
  id: string;
  title: string;
  width: string;
  sort?: string;
  number?: boolean;
  cell: (row: Row) => React.ReactNode;
}

const COLUMNS: Column[] = [
  { id: "client", title: "Client", width: "minmax(150px, 1.3fr)", sort: "client", cell: (row) => <a className="mono" href={formatPlace(["sessions", row.namespace, row.id])}>{row.client}</a> },
  { id: "protocol", title: "Proto", width: "48px", cell: (row) => row.protocol },
  { id: "route", title: "Route", width: "minmax(72px, 1fr)", cell: (row) => <Route route={row.route} /> },
  { id: "endpoint", title: "Endpoint", width: "minmax(152px, 1.3fr)", sort: "endpoint", cell: (row) => <span className="mono" title={withServer(row)}>{withServer(row) || "–"}</span> },
  { id: "node", title: "Node", width: "56px", cell: (row) => row.node },
  { id: "why", title: "Chosen by", width: "88px", cell: (row) => <span title={CHOICES[row.why]?.help}>{CHOICES[row.why]?.label ?? row.why}</span> },
  { id: "state", title: "State", width: "94px", cell: (row) => <State row={row} /> },
  { id: "survives", title: "Survives", width: "70px", cell: (row) => <Survives row={row} /> },
  { id: "rate", title: "Rate", width: "80px", sort: "rate", number: true, cell: (row) => rate(row.rate) },
  { id: "bytes", title: "Bytes", width: "76px", sort: "bytes", number: true, cell: (row) => <Bytes row={row} /> },
  { id: "idle", title: "Idle", width: "57px", sort: "idle", number: true, cell: (row) => shortDuration(row.idle) },
  { id: "age", title: "Age", width: "57px", sort: "age", number: true, cell: (row) => shortDuration(row.age) },
];

/** In a narrow column, the namespace is shortened before the name. */
function Route({ route }: { route: string }) {
  if (!route) return <span className="quiet">unknown</span>;
  const [namespace, name] = route.split("/");
  return (
    <span className="route-name" title={route}>
      <span>{namespace}/</span>
      <span>{name}</span>
    </span>
  );
}

function Bytes({ row }: { row: Row }) {
  if (row.sent !== undefined) return bytes(row.received + row.sent);
  return <span title={`${bytes(row.received)} from the client; replies bypass the node`}>unknown</span>;
}

function Survives({ row }: { row: Row }) {
  if (!row.survival || row.closed !== undefined) return "–";
  return <span title={row.survival.message}>{row.survival.survives ? "yes" : "no"}</span>;
}

function State({ row }: { row: Row }) {
  if (row.closed !== undefined) {
    return (
      <Badge tone={isError(row.closed) ? "bad" : "plain"} title={`Close reason: ${row.closed}`}>
        {isError(row.closed) ? "failed" : "closed"}
      </Badge>
    );
  }
  return (
    <span className={row.state === "Established" ? "quiet" : undefined} title={row.forwarding && `Forwarded by the kernel: ${row.forwarding}`}>
      {stateLabel(row.state)}
    </span>
  );
}

export function SessionsPage() {
  const { query } = usePlace();
  const namespace = useNamespace();
  const filterText = query.get("filter") ?? "";
  const sort = query.get("sort") ?? "age";
  const group = (query.get("group") ?? "") as "" | Common;
  const [typed, setTyped] = useState(filterText);
  const [paused, setPaused] = useState(false);
  useEffect(() => setTyped((now) => (now.trim() === filterText ? now : filterText)), [filterText]);
  useEffect(() => {
    if (typed.trim() === filterText) return;
    const timer = setTimeout(() => replaceQuery({ filter: typed.trim(), page: undefined }), TYPING);
    return () => clearTimeout(timer);
  }, [typed, filterText]);
  const filter = parseFilter(filterText, useNodes().data?.items.map((node) => node.metadata?.name));
  const selector = filter.fieldSelector ? ` --filter ${quoted(filter.fieldSelector)}` : "";
  const each = `guideway sessions list${within(namespace)} -o wide${selector}\nguideway sessions top`;
  return (
    <>
      <PageHead title="Sessions" command={group === "" ? each : groupsCommand(group, query.get("rank") === "throughput" ? "throughput" : "sessions", namespace, filter.fieldSelector)}>
        <span className="small quiet">Group by</span>
        <Segments label="Group by" options={GROUPINGS} value={group} onChange={(value) => replaceQuery({ group: value, page: undefined })} />
      </PageHead>
      <div className="row">
        <label className="grow">
          <span className="hidden-text">Search sessions</span>
          <input
            className={filter.fault ? "input bad" : "input"}
            style={{ width: "100%" }}
            type="search"
            placeholder="Client, address:port from a server’s log, or fields: route=shop/web port=5432 survives=no age>5m"
            value={typed}
            onChange={(event) => setTyped(event.target.value)}
            title={`Fields: ${FILTER_WORDS.join(", ")}`}
            aria-invalid={filter.fault !== undefined}
          />
        </label>
        <button type="button" className="button" aria-pressed={paused} onClick={() => setPaused(!paused)}>
          <Icon name={paused ? "play" : "pause"} />
          {paused ? "Resume" : "Pause"}
        </button>
        <CloseAll fieldSelector={filter.fieldSelector} fault={filter.fault} text={filterText} />
      </div>
      {filter.fault && (
        <div className="said" role="alert">
          {filter.fault}
        </div>
      )}
      {!filter.fault && (group === "" ? <Each key={`${namespace ?? ""} ${filter.fieldSelector} ${sort}`} sort={sort} filter={filter} paused={paused} /> : <SessionGroups by={group} fieldSelector={filter.fieldSelector} paused={paused} empty={<NoSessions filtered={filterText !== ""} />} />)}
    </>
  );
}

const NONE = new Store<Feed>(EMPTY);

function Each({ sort, filter, paused }: { sort: string; filter: SessionFilter; paused: boolean }) {
  const namespace = useNamespace();
  const [feed, setFeed] = useState<SessionFeed>();
  useEffect(() => {
    const made = new SessionFeed({ namespace, filter, sort });
    setFeed(made);
    made.start();
    return () => made.stop();
  }, [namespace, filter.fieldSelector, sort]);
  useEffect(() => feed?.pause(paused), [feed, paused]);
  const now = useStore(feed?.store ?? NONE);
  if (now.state === "loading") return <Loading what="sessions" />;
  if (now.at === 0) return <Fault error={now.error} what="Failed to load sessions." />;
  const closed = now.rows.reduce((sum, row) => sum + Number(row.closed !== undefined), 0);
  return (
    <>
      <Fault error={now.error} what="Failed to refresh sessions; the data shown may be stale." />
      <Warnings texts={now.warnings} />
      <section className="card">
        <header>
          <h2 aria-live="polite" data-testid="total">
            {counted(now.total, "active session")}
          </h2>
          {closed > 0 && <span>and {count(closed)} just closed</span>}
          <FeedState feed={now} paused={paused} />
          <span className="grow" />
          <span className="small quiet hide-phone">
            {filter.watchable && `since page load: ${count(now.opened)} opened, ${count(now.ended)} ended · `}as of {moment(now.at)}
          </span>
        </header>
        {now.rows.length === 0 ? <NoSessions filtered={filter.fieldSelector !== ""} /> : <Lines feed={now} length={now.total + closed} sort={sort} onSight={(first, last) => feed?.see(first, last)} />}
      </section>
    </>
  );
}

function FeedState({ feed, paused }: { feed: Feed; paused: boolean }) {
  if (paused) return <Badge tone="warn">paused</Badge>;
  if (feed.state === "behind") return <Badge tone="bad" dot>stale</Badge>;
  if (feed.warnings.length > 0) return <Badge tone="warn" dot>incomplete</Badge>;
  return (
    <Badge tone="good" dot>
      live
    </Badge>
  );
}

function NoSessions({ filtered }: { filtered: boolean }) {
  const query = closedFilterOf(usePlace().query.get("filter") ?? "");
  return filtered ? (
    <Empty title="No matching sessions">
      Remove filters, select all namespaces, or search the <a href={formatPlace(["closed"], query)}>closed sessions</a>.
    </Empty>
  ) : (
    <Empty title="No active sessions">
      Sessions appear here when clients connect to a listener. That needs a programmed Gateway and an accepted route;{" "}
      <a href="#/services">Services</a> shows what is missing.
    </Empty>
  );
}

interface LinesProps {
  feed: Feed;
  /** The number of rows, with those that have just closed. */
  length: number;
  sort: string;
  /** Says which rows are the first and the last that are drawn. */
  onSight: (first: number, last: number) => void;
}

function Lines({ feed, length, sort, onSight }: LinesProps) {
  const box = useRef<HTMLDivElement>(null);
  const virtual = useVirtualizer({ count: length, getScrollElement: () => box.current, estimateSize: () => HEIGHT, overscan: 12, scrollPaddingStart: HEIGHT });
  const drawn = virtual.getVirtualItems();
  const first = drawn[0]?.index ?? 0;
  const last = drawn.at(-1)?.index ?? 0;
  useEffect(() => onSight(first, last), [first, last]);
  const template = { "--columns": COLUMNS.map((column) => column.width).join(" "), "--least": `${LEAST}px` } as React.CSSProperties;
  return (
    <div ref={box} className="sessions" style={template} role="table" aria-label="Sessions" aria-rowcount={feed.total}>
      <div className="line head" role="row" style={{ position: "sticky", top: 0 }}>
        {COLUMNS.map((column) => (
          <Head key={column.id} column={column} sort={sort} />
        ))}
      </div>
      <div style={{ height: virtual.getTotalSize(), position: "relative" }}>
        {drawn.map((item) => {
          const row = feed.rows[item.index - feed.first];
          if (!row) return null;
          return (
            <div
              key={row.name}
              role="row"
              aria-rowindex={item.index + 2}
              className={row.closed === undefined ? "line session" : "line session closed"}
              style={{ transform: `translateY(${item.start}px)` }}
              // A cell with a tooltip lies above the link that covers the row.
              onClick={({ target }) => (target as Element).closest("a") ?? go(["sessions", row.namespace, row.id])}
            >
              {COLUMNS.map((column) => (
                <span key={column.id} role="cell" className={column.number ? "num" : ""}>
                  {column.cell(row)}
                </span>
              ))}
            </div>
          );
        })}
      </div>
    </div>
  );
}

function Head({ column, sort }: { column: Column; sort: string }) {
  const own = sort.replace(/^-/, "") === column.sort;
  const falling = sort.startsWith("-");
  const className = column.number ? "num" : "";
  if (!column.sort) {
    return (
      <span role="columnheader" className={className}>
        {column.title}
      </span>
    );
  }
  // The greatest come first where numbers are compared, but the youngest by age.
  const first = column.number && column.sort !== "age" ? `-${column.sort}` : column.sort;
  const other = first.startsWith("-") ? column.sort : `-${column.sort}`;
  return (
    <span role="columnheader" className={className} aria-sort={own ? (falling ? "descending" : "ascending") : "none"}>
      <button type="button" onClick={() => replaceQuery({ sort: sort === first ? other : first })}>
        {column.title}
        {own ? (falling ? " ↓" : " ↑") : ""}
      </button>
    </span>
  );
}

/** Closes what the filter selects; never all sessions there are. */
function CloseAll({ fieldSelector, fault, text }: { fieldSelector: string; fault: string | undefined; text: string }) {
  const namespace = useNamespace();
  const [open, setOpen] = useState(false);
  const may = useMay("deletecollection", resources.session, namespace);
  if (!may || fieldSelector === "" || fault) return null;
  const command = `guideway sessions kill${within(namespace)} --filter ${quoted(fieldSelector)}`;
  return (
    <>
      <button type="button" className="button" onClick={() => setOpen(true)}>
        Close matching…
      </button>
      {open && (
        <ActionDialog
          title="Close sessions"
          verb="Close sessions"
          danger
          dryKey={["close", fieldSelector, namespace]}
          dry={(signal) => closeSessions(namespace, fieldSelector, signal)}
          act={() => closeSessions(namespace, fieldSelector)}
          done="Sessions closed"
          command={command}
          onClose={() => setOpen(false)}
        >
          <p>
            Every session that matches <code>{text}</code> is closed immediately with the reason <code>killed</code>. Clients can reconnect.
          </p>
        </ActionDialog>
      )}
    </>
  );
}
