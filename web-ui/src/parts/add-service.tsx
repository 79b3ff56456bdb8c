// Links to the form that adds a service, for roles that may submit it.
import { useNamespace } from "../state/objects";
import { useMayExpose } from "../state/rights";
import { Empty } from "./basics";

export function AddService() {
  if (!useMayExpose(useNamespace())) return null;
  return (
    <a className="button primary" href="#/expose">
      Add a service
    </a>
  );
}

export function NoServices() {
  return (
    <Empty title="No services">
      A service accepts connections on a port and balances them over its endpoints.{" "}
      {useMayExpose(useNamespace()) && <a href="#/expose">Add the first one.</a>}
    </Empty>
  );
}
