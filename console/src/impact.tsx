// Success rate, requests and latency, as clients saw them.
import type { ComponentChildren } from "preact";
import type { Api } from "./api";
import { useFleet } from "./fleet";
import { counted, duration, number, rate, successRate } from "./format";
import { Table, Tile, type Column, type Tone } from "./ui";

type Figures = Api["RequestFigures"];

/** Stands for a figure that is not known. */
const NO_FIGURE = "–";

const successText = (figures: Figures) => (figures.success_bps == null ? NO_FIGURE : successRate(figures.success_bps));

/** The responses that the success rate does not show. */
function statusesText(figures: Figures): string {
  let text = "";
  if (figures.redirects) text += ` · ${figures.redirects} got 3xx`;
  if (figures.client_errors) text += ` · ${figures.client_errors} got 4xx`;
  if (figures.refused) text += ` · ${figures.refused} more refused by proxies`;
  return text;
}

function latencyText(figures: Figures): string {
  if (figures.mean_latency_ms == null) return NO_FIGURE;
  return figures.mean_latency_ms < 1 ? "<1 ms" : duration(figures.mean_latency_ms);
}

/** Some proxies count each retry, and their figures must not pass for what clients saw. */
const unitOf = (figures: Figures) => (figures.tries > 0 ? "tries" : "requests");

/** The colour of an `ImpactLine`'s state, if its requests fail. It is that of the banner, which then says so. */
export function failureTone(state?: string): Tone | undefined {
  return state === "outage" || state === "failing" ? "bad" : undefined;
}

interface ImpactFiguresProps {
  figures: Figures;
  /** The period that the figures cover. */
  windowMs?: number;
  /** As in an `ImpactLine`. It colours the success rate. */
  state?: string;
  /** The view that explains the figures. */
  href?: string;
  /** Further tiles for the same row. */
  children?: ComponentChildren;
}

export function ImpactFigures({ figures, windowMs, state, href, children }: ImpactFiguresProps) {
  const { isLive } = useFleet();
  if (!isLive) {
    return (
      <div class="tiles">
        {["Success rate", "Requests", "Latency"].map((name) => (
          <Tile name={name} value={NO_FIGURE} href={href}>
            not known
          </Tile>
        ))}
        {children}
      </div>
    );
  }
  const hasRequests = figures.requests > 0;
  const period = windowMs ? `in the last ${duration(windowMs)}` : "";
  // The banner counts only the latest requests, so this figure needs its period.
  const failures = `${number(figures.failed)} of ${number(figures.requests)} ${unitOf(figures)} failed ${period}`;
  return (
    <div class="tiles">
      <Tile name="Success rate" value={successText(figures)} tone={failureTone(state)} href={href}>
        {hasRequests ? failures : "no requests reported"}
        {statusesText(figures)}
      </Tile>
      <Tile name={figures.tries > 0 ? "Tries" : "Requests"} value={rate(figures.milli_rps)} href={href}>
        {figures.tries > 0 ? `${period} with retries` : period || counted(figures.requests, "request")}
      </Tile>
      <Tile name="Latency" value={latencyText(figures)} href={href}>
        {figures.mean_latency_ms == null ? "no proxy reports it" : "mean"}
      </Tile>
      {children}
    </div>
  );
}

function Success({ line }: { line: Api["ImpactLine"] }) {
  const tone = failureTone(line.state);
  const text = successText(line.figures);
  return tone ? <span class={`badge ${tone}`}>{text}</span> : <>{text}</>;
}

interface ImpactTableProps {
  /** The heading of the first column. */
  heading: string;
  lines: Api["ImpactLine"][];
  addressOf: (name: string) => string;
}

export function ImpactTable({ heading, lines, addressOf }: ImpactTableProps) {
  const hasTries = lines.some((line) => line.figures.tries > 0);
  const columns: Column<Api["ImpactLine"]>[] = [
    [heading, (line) => <a href={addressOf(line.name)}>{line.name}</a>],
    ["Success", (line) => <Success line={line} />, "number"],
    [hasTries ? "Tries" : "Requests", (line) => rate(line.figures.milli_rps), "number"],
  ];
  if (lines.some((line) => line.figures.client_errors)) {
    columns.push(["4xx", (line) => line.figures.client_errors ?? NO_FIGURE, "number"]);
  }
  if (lines.some((line) => line.figures.mean_latency_ms != null)) {
    columns.push(["Latency", (line) => latencyText(line.figures), "number"]);
  }
  return <Table rows={lines} columns={columns} id={(line) => line.name} />;
}
