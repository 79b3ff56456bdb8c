// Small pictures, drawn here so that nothing is loaded for them.
const PATHS = {
  cluster: "M4 6h6v4H4zM14 6h6v4h-6zM9 15h6v4H9zM7 10v2h10v-2M12 12v3",
  routes: "M4 6h4m0 0a3 3 0 0 1 3 3v6a3 3 0 0 0 3 3h6M8 6h12m-3-3 3 3-3 3m0 6 3 3-3 3",
  sessions: "M4 6h16M4 12h16M4 18h10",
  flow: "M3 7c8 0 8 5 18 5M3 17c8 0 8-5 18-5M3 12h18",
  tables: "M4 5h16v14H4zM4 10h16M10 10v9M15 10v9",
  drains: "M5 5h14l-5 7v6l-4 2v-8z",
  health: "M3 12h4l3-7 4 14 3-7h4",
  audit: "M6 3h9l4 4v14H6zM9 11h7M9 15h7M14 3v5h5",
  events: "M12 7v5l3 2M12 3a9 9 0 1 0 .01 0",
  history: "M9 5 4 10l5 5M4 10h10a5 5 0 0 1 0 10h-3",
  apply: "M8 4H5v16h14V4h-3M9 3h6v4H9zM9 13l2 2 4-4",
  statistics: "M4 20h16M7 16v-5M12 16V5M17 16V8",
  closed: "M4 6h16M4 12h16M4 18h7M15 15.500l5 5M20 15.500l-5 5",
  policies: "M12 3l7 3v6c0 4-3 7-7 9-4-2-7-5-7-9V6z",
  certificates: "M6 11h12v9H6zM9 11V8a3 3 0 0 1 6 0v3",
  expose: "M12 8v8M8 12h8M12 3a9 9 0 1 0 .01 0",
  copy: "M9 9h10v11H9zM5 15V4h10",
  check: "M5 13l4 4L19 7",
  close: "M6 6l12 12M18 6 6 18",
  pause: "M8 5v14M16 5v14",
  play: "M7 5l12 7-12 7z",
  sun: "M12 8a4 4 0 1 0 .01 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.5 1.5M17.5 17.5 19 19M19 5l-1.5 1.5M6.500 17.500 5 19",
  moon: "M20 14A8.500 8.500 0 0 1 10 4a8 8 0 1 0 10 10z",
  menu: "M4 7h16M4 12h16M4 17h16",
  warn: "M12 4 2.500 20h19zM12 10v4M12 17.200v.300",
  terminal: "M4 5h16v14H4zM7 9l3 3-3 3M12 15h5",
} as const;

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg viewBox="0 0 24 24" width="16" height="16" fill="none" stroke="currentColor" strokeWidth="1.8" strokeLinecap="round" strokeLinejoin="round" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function Mark() {
  return (
    <svg viewBox="0 0 32 32" width="26" height="26" aria-hidden="true">
      <rect width="32" height="32" rx="7" fill="#0f5f5c" />
      <g fill="none" stroke="#fff" strokeWidth="2.600" strokeLinecap="round">
        <path d="M6 16h5c6 0 5-8 15-8" />
        <path d="M11 16h15" opacity=".75" />
        <path d="M11 16c6 0 5 8 15 8" opacity=".5" />
      </g>
    </svg>
  );
}
