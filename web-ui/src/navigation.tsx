// The five sections, their pages, and the URL of each page.
import { type ComponentType, lazy } from "react";
import { resources } from "./api/resources";
import { OverviewPage } from "./pages/overview";
import { SessionsPage } from "./pages/sessions";
import { Loading, PageHead } from "./parts/basics";
import { Icon, type IconName } from "./parts/icon";
import { draft } from "./state/draft";
import { useNamespace } from "./state/objects";
import { useMay, useMayExpose, useMayWrite } from "./state/rights";
import { usePlace } from "./state/route";
import { useStore } from "./state/store";

/** Loads a page's code on demand. */
function load<Module, Name extends keyof Module>(module: () => Promise<Module>, name: Name) {
  return lazy(async () => ({ default: (await module())[name] as ComponentType }));
}

const ServicePage = lazy(async () => ({ default: (await import("./pages/service")).ServicePage }));
const SessionPage = lazy(async () => ({ default: (await import("./pages/session")).SessionPage }));

type Permission = "audit" | "bans" | "nodes" | "drains" | "expose" | "write";

interface Page {
  path: string;
  title: string;
  component: ComponentType;
  needs?: Permission;
  /** Reached by a button instead of a tab. */
  hidden?: boolean;
}

interface Section {
  title: string;
  icon: IconName;
  pages: [Page, ...Page[]];
}

const SECTIONS: Section[] = [
  {
    title: "Overview",
    icon: "statistics",
    pages: [
      { path: "", title: "Summary", component: OverviewPage },
      { path: "flow", title: "Flow", component: load(() => import("./pages/flow"), "FlowPage") },
      {
        path: "statistics",
        title: "Statistics",
        component: load(() => import("./pages/statistics"), "StatisticsPage"),
      },
    ],
  },
  {
    title: "Services",
    icon: "routes",
    pages: [
      { path: "services", title: "All services", component: load(() => import("./pages/services"), "ServicesPage") },
      { path: "gateways", title: "Gateways", component: load(() => import("./pages/gateways"), "GatewaysPage") },
      { path: "health", title: "Health", component: load(() => import("./pages/health"), "HealthPage") },
      { path: "policies", title: "Policies", component: load(() => import("./pages/policies"), "PoliciesPage") },
      {
        path: "certificates",
        title: "Certificates",
        component: load(() => import("./pages/certificates"), "CertificatesPage"),
      },
      { path: "tables", title: "Tables", component: load(() => import("./pages/tables"), "TablesPage") },
      {
        path: "apply",
        title: "Apply YAML",
        component: load(() => import("./pages/apply"), "ApplyPage"),
        needs: "write",
      },
      {
        path: "expose",
        title: "Add a service",
        component: load(() => import("./pages/expose"), "ExposePage"),
        needs: "expose",
        hidden: true,
      },
    ],
  },
  {
    title: "Sessions",
    icon: "sessions",
    pages: [
      { path: "sessions", title: "Active sessions", component: SessionsPage },
      { path: "closed", title: "Closed sessions", component: load(() => import("./pages/closed"), "ClosedPage") },
      { path: "bans", title: "Bans", component: load(() => import("./pages/bans"), "BansPage"), needs: "bans" },
    ],
  },
  {
    title: "Cluster",
    icon: "cluster",
    pages: [
      {
        path: "cluster",
        title: "Nodes",
        component: load(() => import("./pages/cluster"), "ClusterPage"),
        needs: "nodes",
      },
      {
        path: "drains",
        title: "Drains",
        component: load(() => import("./pages/drains"), "DrainsPage"),
        needs: "drains",
      },
    ],
  },
  {
    title: "Activity",
    icon: "events",
    pages: [
      { path: "events", title: "Events", component: load(() => import("./pages/events"), "EventsPage") },
      { path: "history", title: "History", component: load(() => import("./pages/history"), "HistoryPage") },
      {
        path: "audit",
        title: "Audit log",
        component: load(() => import("./pages/audit"), "AuditPage"),
        needs: "audit",
      },
    ],
  },
];

/** Paths of earlier releases, which bookmarks still have. */
const ALIASES = new Map([["routes", "services"]]);

/** Both are undefined for an unknown URL. */
export function useCurrent(): { section: Section | undefined; page: Page | undefined } {
  const [first = ""] = usePlace().parts;
  const isCurrent = ({ path }: Page) => path === (ALIASES.get(first) ?? first);
  const section = SECTIONS.find(({ pages }) => pages.some(isCurrent));
  return { section, page: section?.pages.find(isCurrent) };
}

/** Undefined while the server has not responded. */
function usePermissions(): Record<Permission, boolean | undefined> {
  const namespace = useNamespace();
  const { parts, query } = usePlace();
  // An Edit link opens the editor for its object's namespace, whichever is selected.
  const mayWrite = useMayWrite(query.get("namespace") ?? namespace);
  const [serviceNamespace, service] = parts[0] === "expose" ? parts.slice(1) : [];
  const mayEdit = useMay("patch", resources.exposedService, serviceNamespace, undefined, service);
  const mayCreate = useMayExpose(namespace);
  const isEditing = useStore(draft).opened !== undefined;
  return {
    audit: useMay("list", resources.auditRecord),
    bans: useMay("list", resources.ban),
    nodes: useMay("list", resources.node),
    drains: useMay("list", resources.drain),
    expose: service === undefined ? mayCreate : mayEdit,
    write: isEditing || mayWrite,
  };
}

export function SectionLinks() {
  const { section } = useCurrent();
  const may = usePermissions();
  const isOffered = ({ pages: [{ needs }] }: Section) => !needs || may[needs] !== false;
  return (
    <nav className="nav" aria-label="Sections">
      {SECTIONS.filter(isOffered).map((one) => (
        <a key={one.title} href={`#/${one.pages[0].path}`} aria-current={one === section ? "true" : undefined}>
          <Icon name={one.icon} />
          {one.title}
        </a>
      ))}
    </nav>
  );
}

export function PageTabs() {
  const { section, page } = useCurrent();
  const may = usePermissions();
  if (!section) return null;
  return (
    <nav className="tabs" aria-label="Pages">
      {section.pages
        .filter(({ needs, hidden }) => !hidden && (!needs || may[needs]))
        .map((one) => (
          <a key={one.path} href={`#/${one.path}`} aria-current={one === page ? "page" : undefined}>
            {one.title}
          </a>
        ))}
    </nav>
  );
}

export function CurrentPage() {
  const [first, namespace, name, kind] = usePlace().parts;
  const { page } = useCurrent();
  const may = usePermissions();
  if (!page) return <PageHead title={`Page “${first}” not found`} lead={<a href="#/">Go to the overview</a>} />;
  if (namespace && name && page.path === "services")
    return <ServicePage namespace={namespace} name={name} kind={kind} />;
  if (namespace && name && page.path === "sessions")
    return <SessionPage key={name} namespace={namespace} name={name} />;
  // Lists report a refusal themselves, but a form would only do so after it has been filled in.
  const maySubmit = page.needs === "expose" || page.needs === "write" ? may[page.needs] : true;
  if (maySubmit === undefined) return <Loading what="your permissions" />;
  if (!maySubmit)
    return (
      <PageHead
        title={`Your role does not allow “${page.title}”`}
        lead="If your role is limited to one namespace, select it at the top."
      />
    );
  return <page.component />;
}
