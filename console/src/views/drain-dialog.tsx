// Drains and restores. Only a request that was previewed exactly as it stands can be confirmed.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asRequestError, request, type Api, type RequestError } from "../api";
import { describeChange } from "../dns";
import { locations, useFleet } from "../fleet";
import { capital, command, listed } from "../format";
import { can, canAny, grantedServices } from "../grants";
import { reloadAll } from "../live";
import { route } from "../session";
import { Split } from "../shares";
import { Store, useStore } from "../store";
import { Command, ErrorNotice, List, Notice, Select, Table, Text, type Column } from "../ui";
import { ITEM_COLUMNS } from "./evacuations";

interface Target {
  action: "drain" | "restore";
  place: string;
  service?: string;
  /** The operator whose drain is restored. */
  owner?: string;
}
type TextField = "place" | "service" | "hours" | "reason";
type Flag = "keepDatabases" | "breakGlass";
type Fields = Record<TextField, string> & Partial<Record<Flag, true>>;
interface Outcome {
  dryRun: boolean;
  answer?: Api["DrainAnswer"];
  error?: RequestError;
}

const opened = new Store<Target | null>(null);

const DURATIONS: [string, string][] = [
  ["", "When restored"],
  ["1", "After 1 hour"],
  ["4", "After 4 hours"],
  ["24", "After 24 hours"],
];
const COLUMNS: Column<Api["SplitChange"]>[] = [
  [
    "Class",
    (s) => (
      <>
        <strong>{s.class}</strong>
        <p class="muted">at {s.group}</p>
      </>
    ),
    "name",
  ],
  ["Before", (s) => <Split shares={s.before} />, "wide"],
  ["After", (s) => <Split shares={s.after} />, "wide"],
];

/** A drain that names no service yet can be limited to one of the caller's in the dialog. A restore cannot. */
function mayConfirm(me: Api["WhoAmI"], { action, service }: Target): boolean {
  return action === "drain" && !service ? canAny(me, "operator") : can(me, "operator", service);
}

/** Says why the caller cannot confirm a request for `service`, or for all services if there is none. */
function missingGrant(me: Api["WhoAmI"], action: string, service?: string): string | undefined {
  if (can(me, "operator", service)) return undefined;
  const own = grantedServices(me, "operator");
  if (!own.length) return `You can preview a ${action}, but confirming needs an operator.`;
  return `You can confirm a ${action} only for ${listed(own)}.`;
}

/** The operator of a single service can drain only that, so the form starts with it. */
function initialFields(me: Api["WhoAmI"], { action, place, service }: Target): Fields {
  const [only, ...others] = grantedServices(me, "operator");
  const isImplied = action === "drain" && !can(me, "operator") && others.length === 0;
  return { place, service: service ?? (isImplied ? only : undefined) ?? "", hours: "", reason: "" };
}

/** Everyone may preview, so the button offers that to a caller who may not confirm. */
export function DrainButton(target: Target) {
  const { me, isLive } = useFleet();
  const { action, place } = target;
  const isAllowed = mayConfirm(me, target);
  const open = () => isLive && opened.set(target);
  if (!place) {
    return (
      <button class="primary" aria-disabled={!isLive} onClick={open}>
        {isAllowed ? "New drain" : "Preview a drain"}
      </button>
    );
  }
  const name = isAllowed ? `${capital(action)} ${place}` : `Preview a ${action} of ${place}`;
  return (
    <button class="small" aria-label={name} aria-disabled={!isLive} onClick={open}>
      {isAllowed ? capital(action) : `Preview a ${action}`}
    </button>
  );
}

function Inputs({ action, fields, onChange }: { action: string; fields: Fields; onChange: (fields: Fields) => void }) {
  const { regions, me } = useFleet();
  const bind = (key: TextField) => ({
    name: key,
    value: fields[key],
    autocomplete: "off",
    readOnly: action === "restore" && key !== "reason",
    onInput: (event: { currentTarget: HTMLInputElement }) => onChange({ ...fields, [key]: event.currentTarget.value }),
  });
  const checkbox = (flag: Flag, text: string) => (
    <label class="inline full">
      <input
        type="checkbox"
        checked={Boolean(fields[flag])}
        onChange={(event) => onChange({ ...fields, [flag]: event.currentTarget.checked || undefined })}
      />
      {text}
    </label>
  );
  return (
    <div class="fields">
      <label>
        Location{" "}
        <input {...bind("place")} required list="locations" placeholder="Provider, region, endpoint or group:NAME" />
      </label>
      <datalist id="locations">
        {locations(regions).map((name) => (
          <option value={name} />
        ))}
      </datalist>
      <label>
        Service <input {...bind("service")} placeholder="All services" />
      </label>
      {action === "drain" && (
        <label>
          Ends{" "}
          <Select
            name="Ends"
            value={fields.hours}
            options={DURATIONS}
            onChange={(hours) => onChange({ ...fields, hours })}
          />
        </label>
      )}
      <label class="full">
        Reason <input {...bind("reason")} required placeholder="Recorded in the audit log" />
      </label>
      {action === "drain" && checkbox("keepDatabases", "Keep databases: do not switch their primaries over")}
      {action === "drain" && can(me, "admin") && checkbox("breakGlass", "Break glass: move the traffic at once")}
    </div>
  );
}

function Result({ action, outcome: { answer, error, dryRun } }: { action: string; outcome: Outcome }) {
  if (error) {
    const uncertain = !dryRun && error.mayHaveApplied;
    return (
      <ErrorNotice error={error}>
        {uncertain && `The ${action} may have been applied: check the active drains.`}
      </ErrorNotice>
    );
  }
  const done = answer?.changed ? `The ${action} has started.` : "Nothing needed to change.";
  return (
    <>
      <Notice tone={dryRun ? "info" : "good"} title={dryRun ? "Preview. Nothing has changed yet." : done} />
      {answer?.warnings?.map((warning) => (
        <Notice key={warning} tone="warn" title={`${capital(warning)}.`} />
      ))}
      <List items={answer?.steps.map((step) => <Text text={step} />) ?? []} size={4} />
      {dryRun && <List items={answer?.names?.map(describeChange) ?? []} size={4} />}
      {dryRun && answer?.items?.length ? <Table rows={answer.items} columns={ITEM_COLUMNS} size={10} /> : null}
      {dryRun && answer?.splits.length ? <Table rows={answer.splits} columns={COLUMNS} size={4} /> : null}
    </>
  );
}

type Stage = "editing" | "previewed" | "done";

function stageOf(outcome?: Outcome): Stage {
  if (!outcome?.answer) return "editing";
  return outcome.dryRun ? "previewed" : "done";
}

interface ButtonsProps {
  action: string;
  stage: Stage;
  busy: boolean;
  /** Why the caller cannot confirm. */
  missing?: string;
  confirm: () => void;
  close: () => void;
}

function Buttons({ action, stage, busy, missing, confirm, close }: ButtonsProps) {
  return (
    <footer>
      <span class="muted">{missing}</span>
      {stage === "previewed" && (
        <button
          key="confirm"
          type="button"
          class="primary"
          disabled={Boolean(missing)}
          aria-disabled={busy}
          onClick={confirm}
        >
          Confirm {action}
        </button>
      )}
      {stage !== "done" && (
        <button key="preview" class={stage === "previewed" ? "" : "primary"} aria-disabled={busy}>
          Preview
        </button>
      )}
      <button key="close" type="button" onClick={close}>
        {stage === "done" ? "Close" : "Cancel"}
      </button>
    </footer>
  );
}

function cliCommand(action: string, fields: Fields, owner?: string): string {
  return command([action, fields.place.trim() || "LOCATION"], {
    service: fields.service.trim(),
    owner,
    for: fields.hours && `${fields.hours}h`,
    "keep-databases": fields.keepDatabases,
    "break-glass": fields.breakGlass,
    reason: fields.reason || "REASON",
  });
}

function DrainForm({ target, close }: { target: Target; close: () => void }) {
  const { action } = target;
  const { me } = useFleet();
  const [fields, setFields] = useState(initialFields(me, target));
  const [last, setLast] = useState<Outcome & { fields: Fields }>();
  const [busy, setBusy] = useState(false);
  const result = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => result.current?.focus(), [last]);
  // A refusal outlasts an edit, because it may name several things to change.
  const outcome = last && (last.fields === fields || !last.dryRun || last.error) ? last : undefined;
  const stage = stageOf(outcome);
  const done = stage === "done";
  const place = fields.place.trim();
  const service = fields.service.trim() || undefined;
  const { reason, keepDatabases, breakGlass } = fields;
  const owner = target.owner === me.subject ? undefined : target.owner;
  const send = async (dryRun: boolean) => {
    if (busy || done) return;
    setBusy(true);
    const for_ms = Number(fields.hours) * 3_600_000 || undefined;
    const body = {
      place,
      service,
      reason,
      owner,
      for_ms,
      keep_databases: keepDatabases,
      break_glass: breakGlass,
      dry_run: dryRun,
    };
    try {
      setLast({ fields, dryRun, answer: await request<Api["DrainAnswer"]>(`${action}s`, body) });
    } catch (error) {
      setLast({ fields, dryRun, error: asRequestError(error) });
    }
    setBusy(false);
    reloadAll();
  };
  const submit = (event: Event) => {
    event.preventDefault();
    void send(true);
  };
  return (
    <form onSubmit={submit} aria-busy={busy}>
      <h2 id="dialog-title">
        {capital(action)} {place}
      </h2>
      {!done && <Inputs action={action} fields={fields} onChange={setFields} />}
      <Command text={cliCommand(action, fields, owner)} />
      {outcome && (
        <div class="result" ref={result} tabIndex={-1}>
          <Result action={action} outcome={outcome} />
        </div>
      )}
      <Buttons
        action={action}
        stage={stage}
        busy={busy}
        missing={missingGrant(me, action, service)}
        confirm={() => void send(false)}
        close={close}
      />
    </form>
  );
}

export function DrainDialog() {
  const target = useStore(opened);
  const dialog = useRef<HTMLDialogElement>(null);
  const { view, name } = useStore(route);
  useLayoutEffect(() => () => dialog.current?.close(), [view, name]);
  useLayoutEffect(() => () => opened.set(null), []);
  useLayoutEffect(() => {
    if (!target) return;
    const opener = document.activeElement;
    dialog.current?.showModal();
    dialog.current?.querySelector<HTMLElement>(`[name=${target.place ? "reason" : "place"}]`)?.focus();
    // A restored drain's button is gone, so the browser cannot return the focus to it.
    return () => void (opener?.isConnected || document.querySelector("h1")?.focus());
  }, [target]);
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onClose={() => dialog.current?.open || opened.set(null)}>
      {target && <DrainForm key={JSON.stringify(target)} target={target} close={() => dialog.current?.close()} />}
    </dialog>
  );
}
