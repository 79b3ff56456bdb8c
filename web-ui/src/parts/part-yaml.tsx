// The YAML of a part of a service, which can only be read.
import { resources } from "../api/resources";
import type { Opened } from "../state/manifests";
import type { ServiceName } from "../state/owner";
import { formatPlace } from "../state/route";
import { serviceUrl } from "../state/services";
import { Card, PageHead } from "./basics";

export function PartYaml({ part, service }: { part: Opened; service: ServiceName }) {
  const { kind } = resources.exposedService;
  const name = `${service.namespace}/${service.name}`;
  const edit = (
    <a className="button primary" href={formatPlace(["apply"], { kind, ...service })}>
      Edit the service
    </a>
  );
  const lead = (
    <>
      This object is a part of the service <a href={serviceUrl(name, kind)}>{name}</a>, and is read-only. To change it,
      edit the service.
    </>
  );
  return (
    <>
      <PageHead title={part.key} lead={lead} />
      <Card title="Manifest" actions={edit}>
        <textarea className="editor" aria-label="Manifest, as YAML" value={part.text} readOnly rows={24} />
      </Card>
    </>
  );
}
