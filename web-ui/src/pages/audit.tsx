// Who did what, through which node, and what came of it: the audit logs of all nodes.
import { keepPreviousData, useInfiniteQuery } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { OWN_STATE, ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { AuditRecord, List } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, Segments, type Tone, Warnings } from "../parts/basics";
import { Listing } from "../parts/listing";
import { type AuditFilter, SPANS, auditSelector, readAuditFilter } from "../state/audit-filter";
import { counted, moment } from "../state/format";
import { useNamespace } from "../state/objects";
import { replaceQuery, usePlace } from "../state/route";
import { quoted } from "../state/shell";

const PAGE = 200;
const ROWS = 50;
const REFRESH_EVERY = 5_000;
const TYPING = 400;
/** Answers without a record that are gone on from by themselves: a node looks at so many lines for one of them. */
const EMPTY_ANSWERS = 20;

const VERBS = ["create", "update", "patch", "delete", "deletecollection", "invite", "join", "remove"];
const OUTCOMES: Record<string, Tone> = { done: "good", refused: "warn", failed: "bad", unknown: "warn" };

interface Page {
  records: AuditRecord[];
  warnings: string[];
  next: string | undefined;
}

async function read(selector: string, token: string | undefined, signal: AbortSignal): Promise<Page> {
  const warnings = new Set<string>();
  let next = token;
  for (let answers = 0; ; answers += 1) {
    const query = { fieldSelector: selector, limit: PAGE, continue: next, ...OWN_STATE };
    const answer = await ask<List<AuditRecord>>(collection(resources.auditRecord), { query, signal, timeout: 20_000 });
    answer.warnings.forEach((text) => warnings.add(text));
    next = answer.body.metadata?.continue || undefined;
    const { items } = answer.body;
    if (items.length > 0 || !next || answers === EMPTY_ANSWERS) return { records: items, warnings: [...warnings], next };
  }
}

export function AuditPage() {
  const { query } = usePlace();
  const filter = readAuditFilter(query);
  const selector = auditSelector(filter, useNamespace());
  const found = useInfiniteQuery({
    queryKey: ["audit", selector],
    initialPageParam: undefined as string | undefined,
    queryFn: ({ pageParam, signal }) => read(selector, pageParam, signal),
    getNextPageParam: (page) => page.next,
    placeholderData: keepPreviousData,
    // Who has gone further back reads, and wants no line to move.
    refetchInterval: ({ state }) => ((state.data?.pages.length ?? 0) > 1 ? false : REFRESH_EVERY),
  });
  const pages = found.data?.pages ?? [];
  const records = pages.flatMap((page) => page.records);
  return (
    <>
      <PageHead
        title="Audit log"
        lead="Every write, session close, drain, sign-in and denied request, from all nodes. Reads are not logged."
        command={`guideway get auditrecords -o wide --field-selector ${quoted(selector)}`}
      >
        <Segments label="Time range" options={SPANS} value={filter.since as (typeof SPANS)[number]["value"]} onChange={(since) => replaceQuery({ since })} />
      </PageHead>
      <Filters filter={filter} />
      <Fault error={found.error} what="Failed to load the audit log." />
      <Warnings texts={[...new Set(pages.flatMap((page) => page.warnings))]} />
      {found.isPending && <Loading what="the audit log" />}
      {found.data && (
        <Card title={`${counted(records.length, "record")}${found.hasNextPage ? ", more available" : ""}`} flush>
          {records.length === 0 ? (
            <Empty title="No matching records">Extend the time range or remove filters.</Empty>
          ) : (
            <Listing key={selector} items={records} what="records" size={ROWS}>
              {(shown) => <Records records={shown} />}
            </Listing>
          )}
          {found.hasNextPage && (
            <div className="more">
              <button type="button" className="button" disabled={found.isFetchingNextPage} onClick={() => void found.fetchNextPage()}>
                {found.isFetchingNextPage ? "Loading…" : "Load older records"}
              </button>
            </div>
          )}
        </Card>
      )}
    </>
  );
}

function Filters({ filter }: { filter: AuditFilter }) {
  return (
    <div className="filters">
      <Typed label="User" name="user" value={filter.user} placeholder="jane" />
      <Typed label="Object" name="object" value={filter.object} placeholder="web or shop/web" />
      <Choice label="Verb" name="verb" value={filter.verb} options={VERBS} />
      <Choice label="Outcome" name="outcome" value={filter.outcome} options={Object.keys(OUTCOMES)} />
    </div>
  );
}

function Typed({ label, name, value, placeholder }: { label: string; name: string; value: string; placeholder: string }) {
  const [typed, setTyped] = useState(value);
  useEffect(() => setTyped(value), [value]);
  useEffect(() => {
    if (typed.trim() === value) return;
    const timer = setTimeout(() => replaceQuery({ [name]: typed.trim() }), TYPING);
    return () => clearTimeout(timer);
  }, [typed, value, name]);
  return (
    <label className="row small">
      {label}
      <input className="input grow" type="search" placeholder={placeholder} value={typed} onChange={(event) => setTyped(event.target.value)} />
    </label>
  );
}

function Choice({ label, name, value, options }: { label: string; name: string; value: string; options: string[] }) {
  return (
    <label className="row small">
      {label}
      <select className="input grow" value={value} onChange={(event) => replaceQuery({ [name]: event.target.value })}>
        <option value="">any</option>
        {[...new Set([...options, ...(value ? [value] : [])])].map((option) => (
          <option key={option}>{option}</option>
        ))}
      </select>
    </label>
  );
}

function Records({ records }: { records: AuditRecord[] }) {
  return (
    <div className="table-box">
      <table className="table cards">
        <thead>
          <tr>
            <th>Time</th>
            <th>User</th>
            <th>Action</th>
            <th>Outcome</th>
            <th className="hide-phone">Node</th>
          </tr>
        </thead>
        <tbody>
          {records.map((record) => (
            <tr key={record.metadata?.uid}>
              <td className="nowrap">
                <time dateTime={record.time}>{moment(record.time)}</time>
              </td>
              <td title={`groups: ${record.groups?.join(", ") || "none"}${record.token ? `; token ${record.token}` : ""}`}>
                {record.user}
                {record.impersonatedBy && <span className="quiet"> (by {record.impersonatedBy})</span>}
                <div className="small quiet mono">{record.source}</div>
              </td>
              <td>
                <strong>{record.event?.startsWith("sign-") ? record.event : (record.verb ?? record.event)}</strong> <span className="mono">{objectOf(record)}</span>
                {record.message && <div className="small quiet message">{record.message}</div>}
              </td>
              <td>{record.outcome ? <Badge tone={OUTCOMES[record.outcome] ?? "plain"} title={record.code ? `HTTP ${record.code}` : undefined}>{record.outcome}</Badge> : "–"}</td>
              <td className="hide-phone">{record.node}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function objectOf(record: AuditRecord): string {
  const resource = record.resource?.split(".")[0];
  const parts = [record.subresource ? `${resource}/${record.subresource}` : resource, [record.namespace, record.name].filter(Boolean).join("/")];
  return parts.filter(Boolean).join(" ") || (record.path ?? "");
}
