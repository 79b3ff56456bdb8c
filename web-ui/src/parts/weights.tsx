// Changing the weights of a route's backendRefs, with what that would do on show before it is done.
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useEffect, useMemo, useState } from "react";
import { ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { PoolReview } from "../api/types";
import { refsOf } from "../state/canary";
import { ConfirmWithin } from "./confirm-within";
import { reportWrite } from "./report";
import { EDITOR, apply, attempt, withSpec } from "../state/manifests";
import { share } from "../state/format";
import type { AnyRoute, RouteNode } from "../state/topology";
import { Command, Fault, Warnings } from "./basics";
import { Blast, Dialog } from "./dialog";
import { BeforeAfter } from "./before-after";
import { onObject, quoted } from "../state/shell";

const SETTLE = 250;

/** The route with other weights in its first rule. */
export function withWeights(route: AnyRoute, weights: number[]): AnyRoute {
  const { metadata, spec } = route;
  const rules = (spec?.rules ?? []).map((rule, index) =>
    index > 0 ? rule : { ...rule, backendRefs: (rule.backendRefs ?? []).map((ref, at) => ({ ...ref, weight: weights[at] ?? ref.weight ?? 1 })) },
  );
  const kept = { name: metadata?.name, namespace: metadata?.namespace, ...(metadata?.labels ? { labels: metadata.labels } : {}) };
  return { apiVersion: route.apiVersion, kind: route.kind, metadata: kept, spec: { ...spec, rules } } as AnyRoute;
}

/** Whether somebody else has changed the refs since a route was looked at. */
export const isOutdated = (opened: AnyRoute, now: AnyRoute): boolean => JSON.stringify(refsOf(opened)) !== JSON.stringify(refsOf(now));

/** Sets the weights, if the refs are still those of the route as it was looked at: they are told by their place. */
export function weightSteps(opened: AnyRoute, weights: number[]) {
  const test = { op: "test", path: "/spec/rules/0/backendRefs", value: refsOf(opened) };
  return [test, ...weights.map((weight, index) => ({ op: "add", path: `/spec/rules/0/backendRefs/${index}/weight`, value: weight }))];
}

export function WeightsDialog({ node, onClose }: { node: RouteNode; onClose: () => void }) {
  // As it was when the dialog opened: the sliders begin there, and what others change meanwhile is not to be undone.
  const [{ route, resource }] = useState(node);
  const refs = refsOf(route);
  const [weights, setWeights] = useState(() => refs.map((ref) => ref.weight ?? 1));
  const [settled, setSettled] = useState(weights);
  const [busy, setBusy] = useState(false);
  const [confirmWithin, setConfirmWithin] = useState<string>();
  const [fault, setFault] = useState<unknown>();
  useEffect(() => {
    const timer = setTimeout(() => setSettled(weights), SETTLE);
    return () => clearTimeout(timer);
  }, [weights]);
  const namespace = route.metadata?.namespace ?? "";
  const name = route.metadata?.name ?? "";
  const manifest = useMemo(() => withWeights(route, settled), [route, settled]);
  const outdated = !busy && isOutdated(route, node.route);
  const changed = !outdated && settled.some((weight, index) => weight !== (refs[index]?.weight ?? 1));
  const steps = weightSteps(route, settled);
  const { part, edited } = withSpec(resource, node.route, withWeights(node.route, settled).spec);
  const tried = useQuery({
    queryKey: ["weights", namespace, name, resource.kind, settled.join(), confirmWithin],
    enabled: changed,
    retry: false,
    gcTime: 0,
    placeholderData: keepPreviousData,
    queryFn: async ({ signal }) => {
      const body = { apiVersion: "guideway.dev/v1alpha1", kind: "PoolReview", metadata: { name: "weights" }, spec: { withObject: manifest } };
      const [dry, review] = await Promise.all([
        attempt([part], namespace, edited, signal, { ...EDITOR, confirmWithin }),
        ask<PoolReview>(collection(resources.poolReview, namespace), { method: "POST", body, signal }),
      ]);
      return { ...dry, pools: review.body.status?.pools ?? [] };
    },
  });
  // What is known of another position says nothing of this one.
  const pending = tried.isPending || tried.isPlaceholderData || settled !== weights;
  const total = weights.reduce((sum, weight) => sum + weight, 0);
  const most = Math.max(100, ...weights, ...refs.map((ref) => ref.weight ?? 1));
  const go = async () => {
    setBusy(true);
    try {
      reportWrite(`Weights of ${namespace}/${name} updated`, await apply([part], namespace, edited, { ...EDITOR, confirmWithin }));
      onClose();
    } catch (error) {
      setFault(error);
      setBusy(false);
    }
  };
  const pool = tried.data?.pools.find((one) => one.pool === `${resource.kind.toLowerCase()}.${name}.0`);
  return (
    <Dialog
      wide
      title={`Weights of ${namespace}/${name}`}
      onClose={onClose}
      footer={
        <>
          <button type="button" className="button" onClick={onClose}>
            Cancel
          </button>
          <button type="button" className="button primary" disabled={!changed || busy || pending || tried.isError || total === 0} onClick={() => void go()}>
            {busy ? "Saving…" : "Save weights"}
          </button>
        </>
      }
    >
      {refs.map((ref, index) => (
        <label key={`${ref.kind}/${ref.name}`} className="stack tight">
          <span className="row">
            <strong className="grow">
              {ref.kind ?? "Service"} {ref.name}
            </strong>
            <span className="num">
              weight {weights[index]} · {share(weights[index] ?? 0, total)} of new connections
            </span>
          </span>
          <input
            type="range"
            min={0}
            max={most}
            value={weights[index]}
            aria-label={`Weight of ${ref.name}`}
            onChange={(event) => setWeights(weights.map((weight, at) => (at === index ? Number(event.target.value) : weight)))}
          />
        </label>
      ))}
      <ConfirmWithin value={confirmWithin} onChange={setConfirmWithin} replaces={tried.data?.replaces} />
      {total === 0 && <Warnings texts={["With all weights 0 every new session would be refused."]} />}
      {outdated && <Warnings texts={["This route was modified after you opened the dialog. Reopen it to load the current weights."]} />}
      {changed && pool && <BeforeAfter pool={pool} />}
      {changed && !tried.isError && <Blast warnings={tried.data?.warnings ?? []} losses={tried.data?.losses} pending={pending} quiet="No impact on active sessions." />}
      {changed && <Fault error={tried.error} what="Dry run failed." />}
      <Fault error={fault} what="Failed to update the weights." />
      {changed && (
        <Command text={onObject("patch", resource.plural, name, namespace, `--type json -p ${quoted(JSON.stringify(steps))}`)} />
      )}
    </Dialog>
  );
}
