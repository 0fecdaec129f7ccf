// What a drain, a drill or residency has to take out of a location. The server derives the result and orders the items.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asRequestError, request, type Api, type RequestError } from "../api";
import { Messages } from "../facts";
import { useFleet } from "../fleet";
import { capital, command, dateTime, listed } from "../format";
import { can } from "../grants";
import { reloadAll, useLive } from "../live";
import { Badge, Card, Empty, ErrorNotice, Loaded, Notice, Page, Prose, Table, usePaged } from "../ui";
import type { Column, Tone } from "../ui";

type Item = Api["EvacuationItem"];
/** `confirm_restore` is left out, because only applying a configuration does that. */
type Action = "attest" | "confirm";

interface Selection {
  item: Item;
  action: Action;
}

const RESIDENCY = "residency";

/** An item that stays does not hold up the result, but it has not left, so it is not green. */
const TONES: Record<Item["state"] | Api["EvacuationResult"], Tone> = {
  moving: "warn",
  unknown: "warn",
  staying: "info",
  gone: "good",
  done: "info",
};

const CONSEQUENCES: Record<Action, string> = {
  attest: "You state that it is gone, or is no concern. Tidegate cannot check that, so the residency report names you.",
  confirm: "Tidegate will take this member out of its database. Writes stop if no permitted member can take over.",
};

function Detail({ item: { detail, attestation } }: { item: Item }) {
  return (
    <>
      {attestation && (
        <p>
          Attested by {attestation.by} on {dateTime(attestation.at_ms)}: {attestation.reason}
        </p>
      )}
      <Prose text={detail} muted={Boolean(attestation)} />
    </>
  );
}

export const ITEM_COLUMNS: Column<Item>[] = [
  [
    "Item",
    ({ id, classes }) => (
      <>
        <strong>{id}</strong>
        {classes && <p class="muted">{listed(classes)}</p>}
      </>
    ),
    "name",
  ],
  ["State", ({ state }) => <Badge state={state} tone={TONES[state]} />],
  ["Detail", (item) => <Detail item={item} />, "wide"],
];

function ActionButton({ item, onSelect }: { item: Item; onSelect: (selection: Selection) => void }) {
  const { isLive } = useFleet();
  const { action } = item;
  // An attested item keeps its action for as long as the server observes it.
  if (item.attestation || (action !== "attest" && action !== "confirm")) return null;
  const select = () => isLive && onSelect({ item, action });
  return (
    <button class="small" aria-label={`${capital(action)} ${item.id}`} aria-disabled={!isLive} onClick={select}>
      {capital(action)}
    </button>
  );
}

function ActionForm({ evacuation, item, action, close }: Selection & { evacuation: string; close: () => void }) {
  const form = useRef<HTMLFormElement>(null);
  const [reason, setReason] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [{ answer, error }, setOutcome] = useState<{ answer?: Api["Done"]; error?: RequestError }>({});
  const result = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => result.current?.focus(), [answer, error]);
  const send = async () => {
    if (isBusy || !form.current?.reportValidity()) return;
    setBusy(true);
    const body: Api["ItemActionRequest"] = { action, items: [item.id], reason };
    try {
      setOutcome({ answer: await request<Api["Done"]>(`evacuations/${encodeURIComponent(evacuation)}/actions`, body) });
    } catch (thrown) {
      setOutcome({ error: asRequestError(thrown) });
    }
    setBusy(false);
    reloadAll();
  };
  // No button submits the form, because Enter in the field must not take a database member out by accident.
  return (
    <form ref={form} aria-busy={isBusy} onSubmit={(event) => event.preventDefault()}>
      <h2 id="item-dialog-title">
        {capital(action)} {item.id}
      </h2>
      <Prose text={item.detail} muted />
      <p>{CONSEQUENCES[action]}</p>
      {!answer && (
        <div class="fields">
          <label>
            Reason
            <input
              required
              autocomplete="off"
              placeholder="Recorded in the audit log and the residency report"
              value={reason}
              onInput={(event) => setReason(event.currentTarget.value)}
            />
          </label>
        </div>
      )}
      {(answer ?? error) && (
        <div class="result" ref={result} tabIndex={-1}>
          {error && (
            <ErrorNotice error={error}>
              {error.mayHaveApplied && "It may have been applied: check the item."}
            </ErrorNotice>
          )}
          {answer && <Notice tone="good" title={action === "attest" ? "Attested." : "Confirmed."} />}
          <Messages texts={answer?.sentences ?? []} />
        </div>
      )}
      <footer>
        <span />
        {!answer && (
          <button key="send" type="button" class="primary" aria-disabled={isBusy} onClick={() => void send()}>
            {capital(action)}
          </button>
        )}
        <button key="close" type="button" onClick={close}>
          {answer ? "Close" : "Cancel"}
        </button>
      </footer>
    </form>
  );
}

function ActionDialog({ onClose, ...target }: Selection & { evacuation: string; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement;
    dialog.current?.showModal();
    // An attested item's button is gone, so the browser cannot return the focus to it.
    return () => void (opener?.isConnected || document.querySelector("h1")?.focus());
  }, []);
  return (
    <dialog ref={dialog} aria-labelledby="item-dialog-title" onClose={onClose}>
      <ActionForm {...target} close={() => dialog.current?.close()} />
    </dialog>
  );
}

function EvacuationCard({ evacuation: { id, title, result, items } }: { evacuation: Api["Evacuation"] }) {
  const { me } = useFleet();
  const [selection, setSelection] = useState<Selection>();
  const actions: Column<Item> = ["Action", (item) => <ActionButton item={item} onSelect={setSelection} />, "number"];
  const columns = can(me, "admin") ? [...ITEM_COLUMNS, actions] : ITEM_COLUMNS;
  return (
    <Card title={capital(title)} tools={<Badge state={result} tone={TONES[result]} />}>
      {items.length ? (
        <Table rows={items} columns={columns} id={(item) => item.id} size={10} />
      ) : (
        <Empty title="Nothing is listed" />
      )}
      {selection && <ActionDialog evacuation={id} {...selection} onClose={() => setSelection(undefined)} />}
    </Card>
  );
}

/** It reads the list, because a request for a single evacuation would fail when its drain has just ended. */
export function Evacuations({ ids }: { ids: string[] }) {
  const live = useLive<Api["Evacuations"]>("evacuations");
  const [page, pager] = usePaged(live.data?.evacuations.filter(({ id }) => ids.includes(id)) ?? [], 5);
  return (
    <>
      <Loaded live={live}>
        {() => page.map((evacuation) => <EvacuationCard key={evacuation.id} evacuation={evacuation} />)}
      </Loaded>
      {pager}
    </>
  );
}

export function Residency() {
  return (
    <Page title="Residency" command={command(["evacuation", "show", RESIDENCY])}>
      <Evacuations ids={[RESIDENCY]} />
    </Page>
  );
}
