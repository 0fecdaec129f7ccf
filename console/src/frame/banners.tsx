// The notices above every view: a lost server, an outage, and whatever holds Tidegate back.
import { problemAddress, runbookAddress } from "../addresses";
import type { Api } from "../api";
import { drainLabel, useFleet } from "../fleet";
import { capital, dateTime, duration, listed, time } from "../format";
import type { Live } from "../live";
import { route } from "../session";
import { useStore } from "../store";
import { ErrorNotice, Notice, Text } from "../ui";
import { FailingRequests } from "../views/user-impact";
import { OtherServers, ServerLink } from "./other-servers";

/** The controller plans about once a second. */
const CYCLE_AGE_MAX_MS = 15_000;
/** This problem has a banner of its own. */
const PAUSED_AUTOMATION = "automation";

export function LostServer({ status, servers }: { status: Live<Api["Status"]>; servers: Api["FleetServer"][] }) {
  const age = status.at ? `The fleet's state is not known. What you see is from ${time(status.at)}.` : "";
  const details = (
    <>
      {age} Reconnecting…
      <OtherServers servers={servers} />
    </>
  );
  if (status.error?.body) return <ErrorNotice error={status.error}>{details}</ErrorNotice>;
  return (
    <Notice tone="bad" title="The connection to the server is lost.">
      {details}
    </Notice>
  );
}

function Outage() {
  const { status, condition } = useFleet();
  const { view, query } = useStore(route);
  const { problem } = condition;
  if (status.failing?.length) return <FailingRequests />;
  if (problem && problem.id !== PAUSED_AUTOMATION) {
    const isOnItsPage = view === "problems" && query.get("id") === problem.id;
    if (isOnItsPage) return null;
    return (
      <Notice tone={condition.tone} title={`${problem.title}.`}>
        <Text text={`Impact: ${problem.impact.summary}`} /> <a href={problemAddress(problem.id)}>Cause and next step</a>
      </Notice>
    );
  }
  // The list of problems can lag behind the status, or fail to load.
  if (condition.tone !== "bad") return null;
  return (
    <Notice tone="bad" title={condition.word === "Outage" ? "The fleet has an outage." : "The fleet has an alarm."}>
      <a href="#/problems">Cause and next step</a>
    </Notice>
  );
}

function Pause({ title, effect, state }: { title: string; effect: string; state: Api["SwitchState"] }) {
  if (state.on) return null;
  const until = state.until_ms ? ` until ${dateTime(state.until_ms)}` : "";
  return (
    <Notice tone="warn" title={title}>
      {effect} Paused by {state.by ?? "an operator"}
      {until}
      {state.reason ? `: “${state.reason}”` : "."} <a href={runbookAddress("automation-off")}>How to resume</a>
    </Notice>
  );
}

const describeDrain = ({ place, service }: Api["DrainState"]) => (service ? `${service} in ${place}` : place);

function ActiveDrains({ drains }: { drains: Api["DrainState"][] }) {
  const [first] = drains;
  if (!first) return null;
  const verb = capital(drainLabel(drains));
  const places = [...new Set(drains.map(describeDrain))];
  return (
    <Notice tone="info" title={`${verb}: ${listed(places)}.`}>
      {drains.length === 1 && `By ${first.by}${first.drill ? ", for a drill" : ""}. `}
      <a href="#/drains">Review or restore</a>
    </Notice>
  );
}

interface FleetBannersProps {
  servers: Api["FleetServer"][];
}

function Follower({ servers }: FleetBannersProps) {
  const leader = useFleet().status.driver;
  if (!leader?.name || leader.here) return null;
  const url = servers.find((server) => server.name === leader.name)?.url;
  return (
    <Notice tone="plain" title={`This server is a follower, and ${leader.name} is the leader.`}>
      It passes your changes to the leader.{" "}
      {url && (
        <ServerLink url={url} servers={servers}>
          Open the leader's console
        </ServerLink>
      )}
    </Notice>
  );
}

export function FleetBanners({ servers }: FleetBannersProps) {
  const { status } = useFleet();
  const { view } = useStore(route);
  const isOverview = view === "";
  return (
    <>
      {status.mode === "observe" && (
        <Notice tone="info" title="Tidegate only observes.">
          Nothing fails over. Shares, moves and costs show what it would have done.{" "}
          {view !== "observed" && <a href="#/observed">See the report</a>}
        </Notice>
      )}
      {!isOverview && <Outage />}
      {status.last_cycle_age_ms > CYCLE_AGE_MAX_MS && (
        <Notice tone="bad" title={`The server last evaluated the fleet ${duration(status.last_cycle_age_ms)} ago.`}>
          Health and shares may be out of date.
        </Notice>
      )}
      <Pause title="Safety moves are paused." effect="Nothing fails over." state={status.automation_safety} />
      <Pause
        title="Cost moves and failback are paused."
        effect="Traffic does not return after an outage."
        state={status.automation_economic}
      />
      {view !== "drains" && <ActiveDrains drains={status.drains} />}
      <Follower servers={servers} />
    </>
  );
}
