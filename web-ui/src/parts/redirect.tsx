// A service that redirects HTTP to HTTPS: its row in the list of services, and its page.
import type { Thing } from "../api/types";
import { addressLabel, frontendsOf } from "../state/listeners";
import { ownerOf } from "../state/owner";
import { serviceUrl } from "../state/services";
import { onObject } from "../state/shell";
import type { GatewayNode } from "../state/topology";
import { Badge, Card, PageHead } from "./basics";
import { Troubles } from "./conditions";
import { DeleteService } from "./delete";
import { EditService } from "./edit-link";
import { Listing } from "./listing";
import { PolicyButtons } from "./policy-buttons";
import { Table } from "./table";

const PAGE_SIZE = 5;

const addressesOf = (node: GatewayNode): string => [...new Set(frontendsOf([node]).map(addressLabel))].join(", ");

export function Redirects({ nodes }: { nodes: GatewayNode[] }) {
  return (
    <Card title="Redirects to HTTPS" flush>
      <Listing items={nodes} what="redirects" text={(node) => `${node.key} ${addressesOf(node)}`} size={PAGE_SIZE}>
        {(shown) => (
          <Table label="Redirects" headings={["Service", "Address"]}>
            {shown.map((node) => (
              <tr key={node.key}>
                <td className="wraps">
                  <a href={serviceUrl(node.key)}>
                    <strong>{node.key}</strong>
                  </a>
                </td>
                <td className="wraps mono">{addressesOf(node)}</td>
              </tr>
            ))}
          </Table>
        )}
      </Listing>
    </Card>
  );
}

export function RedirectDetails({ node }: { node: GatewayNode }) {
  const { name = "", namespace = "" } = node.gateway.metadata ?? {};
  const isExposed = ownerOf(node.gateway as Thing) !== undefined;
  const of = `Redirect ${node.key}`;
  return (
    <article className="stack" aria-label={of}>
      <PageHead
        title={node.key}
        command={onObject("get", isExposed ? "exposedservices" : "gateways", name, namespace, "-o yaml")}
      />
      <header className="row">
        <Badge>Redirect</Badge>
        <span className="mono message">{addressesOf(node)}</span>
        <span className="grow" />
        <div className="row tight">
          <PolicyButtons forms={["acl", "limits"]} within={node.gateway as Thing} />
          {isExposed && <EditService name={name} namespace={namespace} />}
          {isExposed && <DeleteService name={name} namespace={namespace} />}
        </div>
      </header>
      <Troubles conditions={node.conditions} of={of} />
      <p className="quiet">It answers each HTTP request with 308 and the same host, path and query over HTTPS.</p>
    </article>
  );
}
