// Small pictures, drawn here so that nothing is loaded for them.
const PATHS = {
  cluster: "M4 6h6v4H4zM14 6h6v4h-6zM9 15h6v4H9zM7 10v2h10v-2M12 12v3",
  routes: "M4 6h4m0 0a3 3 0 0 1 3 3v6a3 3 0 0 0 3 3h6M8 6h12m-3-3 3 3-3 3m0 6 3 3-3 3",
  sessions: "M4 6h16M4 12h16M4 18h10",
  events: "M12 7v5l3 2M12 3a9 9 0 1 0 .01 0",
  statistics: "M4 20h16M7 16v-5M12 16V5M17 16V8",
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
