// Figures and commands as text.

export const number = (value: number, digits = 0) => value.toLocaleString("en", { maximumFractionDigits: digits });

export const percent = (bps: number) => (bps > 0 && bps < 5 ? "<0.1%" : `${number(bps / 100, 1)}%`);
/** Keeps every digit above 99%, because a success rate that is rounded up to 100% would hide failures. */
export const successRate = (bps: number) => (bps > 9_900 ? `${number(bps / 100, 2)}%` : percent(bps));
/** The server writes `60 %`, and the console `60%`. */
export const closeUpPercents = (text: string) => text.replaceAll(/(\d) %/g, "$1%");
export const rate = (milli: number) => `${number(milli / 1000, milli < 10_000 ? 1 : 0)} rps`;
export const counted = (count: number, noun: string) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
/** The time of day without its zone, for an axis whose zone is named beside it. */
export const clock = (ms: number) => new Date(ms).toLocaleTimeString([], { hourCycle: "h23" });

const zoneFormat = new Intl.DateTimeFormat([], { timeZoneName: "short" });

/** The browser's time zone at a moment, such as `UTC` or `GMT+2`. */
export function zone(ms: number): string {
  return zoneFormat.formatToParts(ms).find((part) => part.type === "timeZoneName")?.value ?? "";
}

export const time = (ms: number) => `${clock(ms)} ${zone(ms)}`;
export const day = (ms: number) => new Date(ms).toLocaleDateString([], { dateStyle: "medium" });
export const dateTime = (ms: number) => `${day(ms)}, ${time(ms)}`;
/** Starts a sentence with a capital, unless its first word is a name such as `payroll/eu`. */
export const capital = (text: string) => (/^\S*\//.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1));

/** Joins the first `max` names, and counts the rest. */
export function listed(names: string[], max = 3): string {
  const shown = names.slice(0, max).join(", ");
  return names.length > max ? `${shown} and ${number(names.length - max)} more` : shown;
}

export function money(micros: number): string {
  const maximumFractionDigits = Math.abs(micros) < 100_000 ? 4 : 2;
  return (micros / 1e6).toLocaleString("en", { style: "currency", currency: "USD", maximumFractionDigits });
}

export function mass(mg: number): string {
  return mg >= 1e9 ? `${number(mg / 1e9, 2)} t` : mg >= 1e6 ? `${number(mg / 1e6, 2)} kg` : `${number(mg / 1e3, 1)} g`;
}

export function size(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** power, 1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power] ?? ""}`;
}

export function duration(ms: number): string {
  if (ms < 1000) return `${number(ms)} ms`;
  if (ms < 120_000) return `${number(ms / 1000, ms < 10_000 ? 1 : 0)} s`;
  if (ms < 7_200_000) return `${number(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${number(ms / 3_600_000, 1)} h` : `${number(ms / 86_400_000, 1)} days`;
}

/** For text that says "at most". `duration` rounds to the nearest value, which could understate the bound. */
export function upperBound(ms: number): string {
  const inTwoUnits = (amount: number, large: string, small: string) => {
    const whole = `${number(Math.floor(amount / 60))} ${large}`;
    return amount % 60 ? `${whole} ${amount % 60} ${small}` : whole;
  };
  if (ms < 1000) return `${number(ms)} ms`;
  if (ms < 120_000) return `${number(Math.ceil(ms / 100) / 10, 1)} s`;
  if (ms < 7_200_000) return inTwoUnits(Math.ceil(ms / 1000), "min", "s");
  return inTwoUnits(Math.ceil(ms / 60_000), "h", "min");
}

const countries = new Intl.DisplayNames("en", { type: "region" });
export const country = (code: string) => (/^[A-Z]{2}$/.test(code) && countries.of(code)) || code;

/** Wording for states whose names in the API are fixed for compatibility. */
const LABELS: Record<string, string> = {
  "in trouble": "impaired",
  erring: "returning errors",
  cut: "partitioned",
  unheard: "unreachable",
  unread: "loading",
  nothing: "stopped",
  carries: "serving",
  stepping: "lowering weights",
  acking: "waiting for proxies",
  emptying: "waiting for the rest to leave",
  nacked: "rejected",
  "no-route": "no route",
  acked: "acknowledged",
};
export const label = (state: string) => LABELS[state] ?? state.replaceAll("_", " ");

/** Quotes a word for a POSIX shell. */
const quote = (word: string) =>
  /^[\w/][\w@%+=:,./-]*$|^--[\w=-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;

/** A `tidegate` command. A flag without a value is left out, and a list repeats it. */
export function command(words: string[], flags: Record<string, string | string[] | boolean | undefined> = {}): string {
  const options = Object.entries(flags).flatMap(([name, values]) =>
    [values].flat().flatMap((value) => {
      if (typeof value !== "string" || !value) return value ? [`--${name}`] : [];
      // The CLI would read a separate value that starts with a dash as another flag.
      return `--${name}${value.startsWith("-") ? "=" : " "}${quote(value)}`;
    }),
  );
  return ["tidegate", ...words.map(quote), ...options].join(" ");
}
