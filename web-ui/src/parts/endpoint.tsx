// An endpoint after the name of its server.
import { useEndpointLabels } from "../state/server-names";

export function Endpoint({ address, route }: { address: string | undefined; route?: string | undefined }): string {
  return useEndpointLabels()(address, route);
}
