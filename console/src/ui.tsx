// The building blocks of the views.
import type { ComponentChildren } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { referenceAddress } from "./addresses";
import type { Api, RequestError } from "./api";
import { FleetContext, useFleet } from "./fleet";
import { capital, closeUpPercents, label, time } from "./format";
import type { Live } from "./live";

type Children = { children?: ComponentChildren };
export type Tone = "good" | "warn" | "bad" | "info" | "plain";

const TONES: [Tone, string[]][] = [
  ["good", ["ok", "healthy", "carries", "steady", "done", "restore"]],
  ["bad", ["down", "outage", "alarm", "unreachable", "blocked", "stalled", "refused", "nacked", "shedding"]],
  ["warn", ["degraded", "unknown", "unheard", "in trouble", "erring", "cut", "failing", "slow", "paused", "verdict"]],
  ["warn", ["fencing", "promoting", "routing", "rebuilding", "stepping", "acking", "emptying", "starting"]],
  ["good", ["synced", "protected", "verified"]],
  ["warn", ["unverified"]],
  ["bad", ["unprotected", "failed", "closed"]],
  ["warn", ["stale", "disconnected", "no-route"]],
  ["bad", ["critical", "major"]],
  ["warn", ["warning"]],
  ["info", ["primary", "draining", "drained", "drain", "decision", "config"]],
];
export const toneOf = (state: string): Tone => TONES.find(([, states]) => states.includes(state))?.[0] ?? "plain";

/** States that describe the present, unlike a past event such as a restore. */
const PRESENT_STATES = ["ok", "healthy", "carries", "steady", "synced", "protected", "active", "alive", "ready"];

/** While the server does not answer, a good state is only the last that it reported. */
export function Badge({ state, tone = toneOf(state) }: { state: string; tone?: Tone }) {
  const isLive = useContext(FleetContext)?.isLive ?? true;
  if (isLive || tone !== "good") return <span class={`badge ${tone}`}>{label(state)}</span>;
  return <span class="badge plain">{PRESENT_STATES.includes(state) ? `was ${label(state)}` : label(state)}</span>;
}

/** A message of the server, which puts commands and keys between backticks. */
export function Text({ text }: { text: string }) {
  const parts = text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code>{part}</code> : closeUpPercents(part)));
  return <>{parts}</>;
}

/** A `Text` as a paragraph. */
export function Prose({ text, muted }: { text: string; muted?: boolean }) {
  return (
    <p class={muted ? "muted" : undefined}>
      <Text text={text} />
    </p>
  );
}

/** A link to the view of a thing. Its text is the thing's name, unless there are children. */
export function ReferenceLink({ reference, children }: { reference: Api["Reference"] } & Children) {
  return <a href={referenceAddress(reference)}>{children ?? reference.name}</a>;
}

export function Command({ text }: { text: string }) {
  const code = useRef<HTMLElement>(null);
  const [copied, setCopied] = useState("");
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(text);
    } catch {
      // A page that is served over plain HTTP has no clipboard.
      if (code.current) getSelection()?.selectAllChildren(code.current);
    }
  };
  return (
    <div class="command">
      <code ref={code}>{text}</code>
      <button type="button" aria-label="Copy the command" onClick={() => void copy()} onBlur={() => setCopied("")}>
        {copied === text ? "Copied" : "Copy"}
      </button>
    </div>
  );
}

/** The frame of a view. Its heading takes the focus, so that keyboard and screen reader users start there. */
export function Page({ title, command, children }: { title: string; command: string } & Children) {
  const heading = useRef<HTMLHeadingElement>(null);
  const { name = "Tidegate", condition } = useFleet();
  // A tab in the background shows only its title.
  useLayoutEffect(() => {
    const prefix = condition.word === "Healthy" ? "" : `${condition.word} · `;
    document.title = `${prefix}${title} · ${name}`;
  }, [title, name, condition.word]);
  useEffect(() => {
    scrollTo(0, 0);
    heading.current?.focus({ preventScroll: true });
  }, [title]);
  return (
    <>
      <header class="page-head">
        <h1 ref={heading} tabIndex={-1}>
          {title}
        </h1>
        <Command text={command} />
      </header>
      {children}
    </>
  );
}

export function Card({ title, tools, children }: { title: string; tools?: ComponentChildren } & Children) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="tools">{tools}</div>
      </header>
      {children}
    </section>
  );
}

interface TileProps extends Children {
  name: string;
  value: string;
  tone?: Tone;
  /** The view that explains the value. */
  href?: string;
}

export function Tile({ name, value, tone, href, children }: TileProps) {
  const className = `tile ${tone ?? ""}`;
  const contents = (
    <>
      <span>{name}</span>
      <strong>{value}</strong>
      <small>{children}</small>
    </>
  );
  if (!href) return <div class={className}>{contents}</div>;
  return (
    <a class={className} href={href}>
      {contents}
    </a>
  );
}

export function Empty({ title, children }: { title: string } & Children) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

export function Notice({ tone, title, children }: { tone: Tone; title: string } & Children) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <strong>
        <Text text={title} />
      </strong>{" "}
      {children}
    </div>
  );
}

/** Opens the same view on another server. The token stays here, so the user signs in again. */
function LeaderLink({ api }: { api: string }) {
  if (!/^https?:\/\//.test(api)) return null;
  return <a href={`${api}/console/${location.hash}`}>Open the leader's console at {api}</a>;
}

export function ErrorNotice({ error, children }: { error: RequestError } & Children) {
  const { body } = error;
  return (
    <Notice tone="bad" title={`${capital(error.message)}${body ? ` (${body.code})` : ""}.`}>
      {body?.details?.map((detail) => (
        <Prose text={detail} />
      ))}
      {body?.elsewhere ? <LeaderLink api={body.elsewhere} /> : body?.lift && <Text text={`${capital(body.lift)}.`} />}{" "}
      {children}
    </Notice>
  );
}

/** Shows live data, and marks it if it is out of date. */
export function Loaded<T>({ live, children }: { live: Live<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, at, stale } = live;
  const age = stale && at && `This data is from ${time(at)}.`;
  return (
    <>
      {error && <ErrorNotice error={error}>{age}</ErrorNotice>}
      {!error && age && (
        <Notice tone="warn" title="Waiting for the server.">
          {age}
        </Notice>
      )}
      {data !== undefined && (
        <div class={`loaded ${stale ? "stale" : ""}`} aria-busy={stale}>
          {children(data)}
        </div>
      )}
      {data === undefined && !error && <Empty title="Loading…" />}
    </>
  );
}

interface PagerProps {
  offset: number;
  size: number;
  total: number;
  onChange: (offset: number) => void;
}

export function Pager({ offset, size, total, onChange }: PagerProps) {
  if (total <= size && !offset) return null;
  // A disabled button would lose the focus.
  const button = (text: string, to: number, enabled: boolean) => (
    <button type="button" aria-disabled={!enabled} onClick={() => enabled && onChange(Math.max(0, to))}>
      {text}
    </button>
  );
  return (
    <div class="pager">
      <span>
        {Math.min(offset + 1, total)}–{Math.min(offset + size, total)} of {total.toLocaleString("en")}
      </span>
      {button("Previous", offset - size, offset > 0)}
      {button("Next", offset + size, offset + size < total)}
    </div>
  );
}

/** One page of `items`, and the controls that turn it. */
export function usePaged<T>(items: T[], size: number): [T[], ComponentChildren] {
  const [wanted, setOffset] = useState(0);
  const offset = wanted < items.length ? wanted : 0;
  return [
    items.slice(offset, offset + size),
    <Pager offset={offset} size={size} total={items.length} onChange={setOffset} />,
  ];
}

export function List({ items, size = 6 }: { items: ComponentChildren[]; size?: number }) {
  const [page, pager] = usePaged(items, size);
  if (!items.length) return null;
  return (
    <>
      <ul class="list">
        {page.map((item) => (
          <li>{item}</li>
        ))}
      </ul>
      {pager}
    </>
  );
}

/** The frame of a table. It takes the focus, so that a keyboard can scroll a table that is too wide. */
export function TableFrame({ children }: Children) {
  return (
    <div class="table" role="group" aria-label="Table" tabIndex={0}>
      <table>{children}</table>
    </div>
  );
}

/** A heading, the cell's contents and the cell's class. */
export type Column<T> = [string, (row: T) => ComponentChildren, ("number" | "wide" | "name")?];

export function Table<T>(props: { rows: T[]; columns: Column<T>[]; size?: number; id?: (row: T) => string | number }) {
  const [page, pager] = usePaged(props.rows, props.size ?? 25);
  return (
    <>
      <TableFrame>
        <thead>
          <tr>
            {props.columns.map(([heading, , kind]) => (
              <th class={kind}>{heading}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {page.map((row) => (
            <tr key={props.id?.(row)}>
              {props.columns.map(([heading, cell, kind]) => (
                <td class={kind} data-heading={heading}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </TableFrame>
      {pager}
    </>
  );
}

interface InputProps {
  name: string;
  value: string;
  onChange: (value: string) => void;
}

/** An option is a value, or a value and its text. */
export function Select({ name, value, onChange, options }: InputProps & { options: (string | [string, string])[] }) {
  return (
    <select aria-label={name} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
      {options.map((option) => {
        const [key, text] = typeof option === "string" ? [option, option] : option;
        return (
          <option key={key} value={key}>
            {text}
          </option>
        );
      })}
    </select>
  );
}

export function Search({ name, value, onChange }: InputProps) {
  return (
    <input
      type="search"
      aria-label={name}
      placeholder={name}
      value={value}
      onInput={(e) => onChange(e.currentTarget.value)}
    />
  );
}

/** A ref for an element, and that element's width in pixels. */
export function useWidth() {
  const element = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return [element, width] as const;
}
