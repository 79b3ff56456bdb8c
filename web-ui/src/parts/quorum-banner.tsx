// Says on every page that the serving node has no leader, and how old the data is.
import { moment } from "../state/format";
import { useStaleness } from "../state/live";
import { quorumWarning } from "../state/link";
import { useStore } from "../state/store";
import { Icon } from "./icon";

/** A user who may not list nodes gets the warning of the latest response instead. */
export function QuorumBanner({ mayListNodes }: { mayListNodes: boolean }) {
  const staleness = useStaleness();
  const warning = useStore(quorumWarning);
  const reachesMajority = staleness && 2 * (staleness.reachableVoters ?? 0) > (staleness.voters ?? 0);
  const details = staleness
    ? `${reachesMajority ? "The other voters answer this node, but no leader reaches it" : `This node reaches ${staleness.reachableVoters} of ${staleness.voters} voters`}. The data shown is from ${moment(staleness.since)}.`
    : !mayListNodes && warning && `The node reports “${warning}”.`;
  if (!details) return null;
  return (
    <div className="banner" role="alert">
      <Icon name="warn" />
      <span>
        <strong>{staleness && !reachesMajority ? "No quorum." : "No leader."}</strong> {details} Traffic continues with
        the last configuration.
      </span>
    </div>
  );
}
