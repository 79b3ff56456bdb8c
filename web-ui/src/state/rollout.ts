// Waits until all live nodes serve a change, like `guideway apply --wait`.
import { reviewRollout } from "../api/changes";
import { ApiError } from "../api/http";

const POLL_MS = 1_000;
/** After this, the rollout is reported as Unverified. */
const TIMEOUT_MS = 120_000;

export interface RolloutResult {
  phase: "Complete" | "Failed" | "Unverified";
  messages: string[];
}

export async function awaitRollout(rollout: object): Promise<RolloutResult> {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    let messages: string[];
    try {
      const { status } = (await reviewRollout(rollout)).body;
      messages = status?.messages ?? [];
      if (status?.phase === "Complete" || status?.phase === "Failed") return { phase: status.phase, messages };
    } catch (error) {
      messages = [error instanceof Error ? error.message : String(error)];
      if (error instanceof ApiError && error.code < 500 && error.code !== 429) return { phase: "Unverified", messages };
    }
    if (performance.now() > deadline) return { phase: "Unverified", messages };
    await new Promise((resume) => setTimeout(resume, POLL_MS));
  }
}
