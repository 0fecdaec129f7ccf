// Changes that wait for a second admin, and that admin's answer.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asRequestError, request, type Api, type RequestError } from "../api";
import { Fact, Facts } from "../facts";
import { useFleet } from "../fleet";
import { capital, command, dateTime } from "../format";
import { can } from "../grants";
import { reloadAll, useLive } from "../live";
import { withQuery } from "../session";
import { useSnapshot } from "../snapshot";
import { Badge, Card, Command, Empty, ErrorNotice, Loaded, Notice, Page, Table, Text } from "../ui";
import type { Column, Tone } from "../ui";
import { Changes, ConfigDiff } from "./config-diff";

type Approval = Api["ApprovalLine"];
type Verb = "approve" | "reject";

/** An answer that the server has accepted. */
interface Answer {
  verb: Verb;
  messages: string[];
  /** The rollout that an approval has started. */
  rollout?: number;
}

/** New endpoints are probed first, and a follower waits for the leader for up to 175 seconds. */
const ANSWER_TIMEOUT_MS = 180_000;
const STATE_TONES: Record<string, Tone> = { pending: "warn", applying: "info" };

function State({ state }: { state: string }) {
  return <Badge state={state} tone={STATE_TONES[state] ?? "plain"} />;
}

const COLUMNS: Column<Approval>[] = [
  ["Request", ({ id }) => <a href={withQuery("#/rollouts", { approval: id })}>Review {id}</a>, "name"],
  ["State", ({ state }) => <State state={state} />],
  [
    "Change",
    ({ description, reason }) => (
      <>
        <Text text={capital(description)} />
        <p class="muted">{reason}</p>
      </>
    ),
    "wide",
  ],
  ["By", ({ by }) => by, "name"],
  ["Expires", ({ until_ms }) => dateTime(until_ms), "name"],
];

function ApprovalList({ approvals }: { approvals: Api["Approvals"] }) {
  const { required, requests } = approvals;
  if (!required && !requests.length) return null;
  const pendingFirst = requests.toSorted((a, b) => Number(b.state === "pending") - Number(a.state === "pending"));
  return (
    <Card title="Waiting for a second admin">
      {requests.length ? (
        <Table rows={pendingFirst} columns={COLUMNS} id={({ id }) => id} size={10} />
      ) : (
        <Empty title="Nothing is waiting">A change that widens residency or access appears here.</Empty>
      )}
    </Card>
  );
}

export function PendingApprovals() {
  const live = useLive<Api["Approvals"]>("approvals");
  // Most fleets have no approvals, and must not see a placeholder for them.
  if (!live.error && !live.data?.required && !live.data?.requests.length) return null;
  return <Loaded live={live}>{(approvals) => <ApprovalList approvals={approvals} />}</Loaded>;
}

/** The server takes someone who signs in for the user of the same name in a token file. */
const userKey = (user: string) => user.replace(/^oidc:/, "").toLowerCase();

/** Why the caller cannot approve. The server checks this again. */
function approvalBlocker(me: Api["WhoAmI"], approval: Approval): string | undefined {
  if (!can(me, "admin")) return "Only an admin of the whole fleet can approve or reject it.";
  if (approval.state !== "pending") return `It is ${approval.state}, so it cannot be approved.`;
  const isOwn = userKey(me.user ?? me.subject) === userKey(approval.user);
  return isOwn ? "You requested it, so another admin must approve it." : undefined;
}

async function sendAnswer(id: string, verb: Verb, reason: string): Promise<Answer> {
  const path = `approvals/${encodeURIComponent(id)}/${verb}`;
  const reply = await request<Api["Done"] & { id?: number }>(path, { reason }, ANSWER_TIMEOUT_MS);
  return { verb, messages: reply.sentences, rollout: reply.id };
}

function Failure({ error }: { error: RequestError }) {
  return (
    <ErrorNotice error={error}>{error.mayHaveApplied && "It may have been applied: check the rollouts."}</ErrorNotice>
  );
}

interface AnswerFormProps {
  approval: Approval;
  onAnswer: (answer: Answer) => void;
  onError: (error?: RequestError) => void;
}

function AnswerForm({ approval, onAnswer, onError }: AnswerFormProps) {
  const { me } = useFleet();
  const form = useRef<HTMLFormElement>(null);
  const [reason, setReason] = useState("");
  const [isBusy, setBusy] = useState(false);
  const blocker = approvalBlocker(me, approval);
  const send = async (verb: Verb) => {
    if (isBusy || !form.current?.reportValidity()) return;
    setBusy(true);
    onError(undefined);
    try {
      onAnswer(await sendAnswer(approval.id, verb, reason));
    } catch (error) {
      onError(asRequestError(error));
    }
    setBusy(false);
    reloadAll();
  };
  // Neither button submits the form, because Enter in the field must not approve by accident.
  const button = (verb: Verb, isAllowed: boolean) => (
    <button
      type="button"
      class={verb === "approve" ? "primary" : undefined}
      disabled={!isAllowed && !isBusy}
      aria-disabled={isBusy}
      onClick={() => void send(verb)}
    >
      {capital(verb)}
    </button>
  );
  return (
    <form class="approval-form" ref={form} aria-busy={isBusy} onSubmit={(event) => event.preventDefault()}>
      <div class="fields">
        <label class="full">
          Reason
          <input
            required
            autocomplete="off"
            placeholder="Recorded in the audit log"
            value={reason}
            onInput={(event) => setReason(event.currentTarget.value)}
          />
        </label>
      </div>
      <Command text={command(["approval", "approve", approval.id], { reason: reason || "REASON" })} />
      <div class="tools">
        {button("approve", !blocker)}
        {button("reject", can(me, "admin"))}
        <span class="muted">{isBusy ? "Waiting for the server…" : (blocker ?? "Approving starts the change.")}</span>
      </div>
    </form>
  );
}

function Answered({ answer }: { answer: Answer }) {
  const frame = useRef<HTMLDivElement>(null);
  // The button that had the focus is gone.
  useLayoutEffect(() => frame.current?.focus(), []);
  return (
    <div ref={frame} tabIndex={-1}>
      <Notice tone="good" title={answer.verb === "approve" ? "Approved." : "Rejected."}>
        {answer.messages.map((text) => (
          <p>
            <Text text={capital(text)} />
          </p>
        ))}
        {answer.rollout ? (
          <a href={`#/rollouts/${answer.rollout}`}>Follow rollout {answer.rollout}</a>
        ) : (
          <a href="#/rollouts">All rollouts</a>
        )}
      </Notice>
    </div>
  );
}

function Review({ detail }: { detail: Api["ApprovalDetail"] }) {
  const approval = detail.request;
  return (
    <>
      <Card title="Request" tools={<a href="#/rollouts">All rollouts</a>}>
        <Facts>
          <Fact name="State">
            <State state={approval.state} />
          </Fact>
          <Fact name="Change">
            <Text text={capital(approval.description)} />
          </Fact>
          <Fact name="By">{approval.by}</Fact>
          <Fact name="Their reason">{approval.reason}</Fact>
          <Fact name="Requested">{dateTime(approval.at_ms)}</Fact>
          <Fact name="Expires">{dateTime(approval.until_ms)}</Fact>
        </Facts>
      </Card>
      <Card title="Why it needs a second admin">
        <Changes changes={approval.changes} />
      </Card>
      {detail.diff && (
        <Card title="Everything that it changes">
          <ConfigDiff diff={detail.diff} />
        </Card>
      )}
    </>
  );
}

export function ApprovalPage({ id }: { id: string }) {
  const [answer, setAnswer] = useState<Answer>();
  const [error, setError] = useState<RequestError>();
  const requests = useLive<Api["Approvals"]>("approvals").data?.requests;
  const state = requests ? requests.find((listed) => listed.id === id)?.state : "pending";
  // The server parses both configurations to compare them, so this is loaded again only when the state changes.
  const detail = useSnapshot<Api["ApprovalDetail"]>(`approvals/${encodeURIComponent(id)}`, state);
  const approval = detail.error ? undefined : detail.data?.request;
  return (
    <Page title={`Request ${id}`} command={command(["approval", "show", id], { files: true })}>
      {answer && <Answered answer={answer} />}
      {!answer && <Loaded live={detail}>{(data) => <Review detail={data} />}</Loaded>}
      {!answer && approval && (
        <Card title="Your answer">
          <AnswerForm approval={approval} onAnswer={setAnswer} onError={setError} />
        </Card>
      )}
      {error && <Failure error={error} />}
    </Page>
  );
}
