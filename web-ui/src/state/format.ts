// Numbers with their units, times with their zone.

const BYTES = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Three digits at most, and a unit. */
export function bytes(value: number | undefined): string {
  if (value === undefined) return "–";
  let rest = value;
  let unit = 0;
  while (rest >= 999.5 && unit < BYTES.length - 1) {
    rest /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || rest >= 99.5 ? 0 : rest >= 9.95 ? 1 : 2;
  return `${rest.toFixed(digits)} ${BYTES[unit]}`;
}

export const rate = (value: number | undefined): string => (value === undefined ? "–" : `${bytes(value)}/s`);

const NUMBER = new Intl.NumberFormat("en-GB");
export const count = (value: number | undefined): string => (value === undefined ? "–" : NUMBER.format(value));

const SIGNIFICANT = new Intl.NumberFormat("en-GB", { maximumSignificantDigits: 3 });

/** Events per second. */
export const perSecond = (value: number | undefined): string => (value === undefined ? "–" : `${SIGNIFICANT.format(value)}/s`);

export function latency(microseconds: number | undefined): string {
  if (microseconds === undefined) return "–";
  if (microseconds < 1000) return `${microseconds} µs`;
  return microseconds < 999_500 ? `${SIGNIFICANT.format(microseconds / 1000)} ms` : `${SIGNIFICANT.format(microseconds / 1e6)} s`;
}

/** A percentile, which the API gives as the upper bound of a histogram's bucket. Buckets are up to a quarter wide. */
export function percentile(microseconds: number | undefined): string {
  if (microseconds === undefined) return "–";
  const step = 10 ** Math.max(0, Math.floor(Math.log10(microseconds)) - 1);
  return `≤ ${latency(Math.ceil(microseconds / step) * step)}`;
}

export function counted(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** A length of time in its two greatest units. */
export function duration(seconds: number | undefined): string {
  if (seconds === undefined) return "–";
  const whole = Math.max(0, Math.floor(seconds));
  const units: [number, string][] = [
    [86_400, "d"],
    [3_600, "h"],
    [60, "min"],
    [1, "s"],
  ];
  const at = units.findIndex(([length]) => whole >= length);
  if (at < 0) return "0 s";
  const [length, name] = units[at] ?? [1, "s"];
  const first = `${Math.floor(whole / length)} ${name}`;
  const next = units[at + 1];
  const second = next ? Math.floor((whole % length) / next[0]) : 0;
  return next && second > 0 ? `${first} ${second} ${next[1]}` : first;
}

/** A length of time in its greatest unit, for narrow columns. */
export const shortDuration = (seconds: number): string => duration(seconds).split(" ", 2).join(" ");

export const share = (part: number, whole: number): string => {
  if (whole <= 0) return "–";
  const percent = (100 * part) / whole;
  return `${percent >= 99.95 || percent === 0 ? percent.toFixed(0) : percent.toFixed(1)} %`;
};

const CLOCK = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", {
  year: "numeric",
  month: "short",
  day: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  timeZoneName: "short",
});

/** The time of day if it is today, else the date too; always with the zone. */
export function moment(text: string | number | undefined): string {
  if (text === undefined) return "–";
  const date = new Date(text);
  if (Number.isNaN(date.getTime())) return "–";
  return date.toDateString() === new Date().toDateString() ? CLOCK.format(date) : DATE.format(date);
}

const SHORT = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });

/** The time of day, where the zone is said elsewhere. */
export const clock = (milliseconds: number): string => SHORT.format(milliseconds);

/** An endpoint after the name of its server, as `guideway expose --to` takes it. */
export const withServer = (of: { endpoint?: string | undefined; server?: string | undefined } | undefined): string | undefined => (of?.server ? `${of.server}=${of.endpoint}` : of?.endpoint);
