// The first view: whether users are hurt, what is wrong, and where the traffic goes.
import { problemAddress } from "../addresses";
import type { Api } from "../api";
import { drainLabel, useFleet } from "../fleet";
import { command, dateTime, number, time } from "../format";
import { Badge, Card, List, Page, Prose, Text, Tile } from "../ui";
import { ImpactCharts } from "./impact-charts";
import { ProblemList } from "./problem-list";
import { NotProtected } from "./readiness";
import { RegionTable, TrafficMap, useTraffic } from "./traffic";
import { UserImpact } from "./user-impact";

interface CountTileProps {
  name: string;
  working: number;
  total: number;
  /** Completes the count, as in "3 of 4 can vote". */
  caption: string;
  /** The kinds of thing that it counts. */
  kinds: Api["ReferenceKind"][];
  /** The view that lists them. */
  href: string;
}

function concerns(problem: Api["Problem"], kinds: Api["ReferenceKind"][]): boolean {
  const subjects = [problem.references[0], ...problem.consequences.map((consequence) => consequence.subject)];
  return subjects.some((subject) => subject && kinds.includes(subject.kind));
}

/** While any of its things is not working, the tile leads to the problem that explains it. */
function CountTile({ name, working, total, caption, kinds, href }: CountTileProps) {
  const { problems, isLive } = useFleet();
  const isShort = isLive && working < total;
  const cause = isShort ? problems.data?.problems.find((problem) => concerns(problem, kinds)) : undefined;
  return (
    <Tile
      name={name}
      value={isLive ? `${number(working)} of ${number(total)}` : "–"}
      tone={isShort ? "warn" : undefined}
      href={cause ? problemAddress(cause.id) : href}
    >
      {caption}
    </Tile>
  );
}

function CountTiles() {
  const { status, regions } = useFleet();
  const used = regions.filter((region) => region.health !== "empty");
  return (
    <div class="tiles">
      <CountTile
        name="Regions"
        working={used.filter((region) => region.health === "healthy").length}
        total={used.length}
        caption="pass their probes"
        kinds={["provider", "region"]}
        href="#/regions"
      />
      <CountTile
        name="Probers"
        working={status.vantages_eligible}
        total={status.vantages_configured}
        caption="can vote"
        kinds={["prober"]}
        href="#/probers"
      />
      <CountTile
        name="Proxies"
        working={status.edges_acked}
        total={status.edges}
        caption={status.edges ? "have the current plan" : "are connected"}
        kinds={["edge"]}
        href="#/edges"
      />
    </div>
  );
}

function Entry({ state, title, detail }: { state: string; title: string; detail?: string }) {
  return (
    <>
      <Badge state={state} /> <strong>{title}</strong>
      {detail && <p class="muted">{detail}</p>}
    </>
  );
}

function Message({ state, text }: { state: string; text: string }) {
  return (
    <>
      <Badge state={state} /> <Text text={text} />
    </>
  );
}

function Decision({ decision }: { decision: Api["DecisionLine"] }) {
  return (
    <>
      <Entry state="decision" title={`#${decision.id} at ${time(decision.at_ms)}`} />
      <Prose text={decision.summary} muted />
    </>
  );
}

/** Pauses are left out, because each has a banner. */
function Activity() {
  const { status } = useFleet();
  const { freezes = [], overrides = [], moves = [] } = status;
  const items = [
    status.decision && <Decision decision={status.decision} />,
    ...moves.map((text) => <Message state="moving" text={text} />),
    ...freezes.map(({ until_ms, reason }) => (
      <Entry state="freeze" title={`Until ${dateTime(until_ms)}`} detail={reason} />
    )),
    ...overrides.map((text) => <Message state="override" text={text} />),
    ...status.drains.map((drain) => (
      <Entry state={drainLabel([drain])} title={drain.place} detail={`By ${drain.by}: ${drain.reason}`} />
    )),
    status.insecure_plaintext && <Entry state="insecure" title="The server uses plain text beyond loopback" />,
    ...status.waits.map((text) => <Message state="waiting" text={text} />),
  ].filter(Boolean);
  if (!items.length) return null;
  return (
    <Card title="Decisions and overrides">
      <List items={items} />
    </Card>
  );
}

export function Overview() {
  const traffic = useTraffic();
  return (
    <Page title="Overview" command={command(["status"])}>
      <UserImpact />
      <ProblemList size={5} isCompact />
      <CountTiles />
      <div class="overview">
        <TrafficMap traffic={traffic} />
        <div class="column" role="group" aria-label="Protection" tabIndex={0}>
          <Card title="What is not protected" tools={<a href="#/readiness">All losses</a>}>
            <NotProtected />
          </Card>
        </div>
      </div>
      <ImpactCharts />
      <RegionTable traffic={traffic} />
      <Activity />
    </Page>
  );
}
