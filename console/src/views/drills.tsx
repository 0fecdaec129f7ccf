// The drills that have run, each with its measurements beside the prediction.
import type { Api } from "../api";
import { Fact, Facts, Messages } from "../facts";
import { useFleet } from "../fleet";
import { capital, command, dateTime, duration, money, number, upperBound } from "../format";
import { useLive } from "../live";
import { LinkTo } from "../related";
import { withQuery } from "../session";
import { Badge, Card, Empty, Loaded, Page, Table, Text, type Column, type Tone } from "../ui";
import { Evacuations } from "./evacuations";

type Drill = Api["DrillReport"];

const OUTCOME_TONES: Record<Api["DrillOutcome"], Tone> = {
  completed: "good",
  incomplete: "warn",
  stopped: "warn",
  errors: "bad",
  outage: "bad",
};

const optionalDuration = (ms?: number | null) => (ms == null ? "–" : duration(ms));

interface Figure {
  name: string;
  format: (figures: Api["DrillFigures"]) => string;
}

const FIGURES: Figure[] = [
  { name: "Evacuation", format: (figures) => optionalDuration(figures.evacuation_ms) },
  { name: "Pods started", format: (figures) => number(figures.pods_started) },
  { name: "Failed requests", format: (figures) => number(figures.failed_requests) },
  { name: "Write pause", format: ({ write_pause_ms: ms }) => (ms == null ? "–" : upperBound(ms)) },
  { name: "Cost", format: (figures) => money(figures.cost_micros) },
];

function Measurement({ drill, figure }: { drill: Drill; figure: Figure }) {
  return (
    <>
      {figure.format(drill.measured)}
      {drill.predicted && <p class="muted">predicted {figure.format(drill.predicted)}</p>}
    </>
  );
}

function Result({ drill }: { drill: Drill }) {
  const { phase, end } = drill;
  return (
    <>
      {end && <Badge state={end.outcome} tone={OUTCOME_TONES[end.outcome]} />}{" "}
      {phase !== "finished" && <Badge state={phase} tone="info" />} <Text text={end?.why ?? ""} />
      {drill.service && <p>Only the service {drill.service}</p>}
      <p class="muted">
        By {drill.by}: {drill.reason}
      </p>
    </>
  );
}

const COLUMNS: Column<Drill>[] = [
  [
    "Drill",
    (drill) => (
      <>
        <a href={withQuery("#/readiness", { drill: drill.id })}>
          {drill.location} #{drill.id}
        </a>
        <p class="muted">{dateTime(drill.started_ms)}</p>
      </>
    ),
    "name",
  ],
  ["Result", (drill) => <Result drill={drill} />, "wide"],
  ...FIGURES.map((figure): Column<Drill> => [
    figure.name,
    (drill) => <Measurement drill={drill} figure={figure} />,
    "number",
  ]),
];

function DrillTable({ drills, location }: { drills: Drill[]; location: string }) {
  const shown = drills.filter((drill) => !location || drill.location === location);
  if (shown.length) return <Table rows={shown} columns={COLUMNS} id={(drill) => drill.id} size={10} />;
  return (
    <Empty title={location ? `No drill of ${location} has run` : "No drill has run"}>
      <code>{command(["drill", location || "LOCATION"], { for: "10m" })}</code> evacuates a provider or region under
      real traffic, and returns.
    </Empty>
  );
}

/** An empty `location` selects all drills. */
export function Drills({ location }: { location: string }) {
  const live = useLive<Api["Drills"]>("drills");
  return (
    <Card title="Drills" tools={<span class="muted">A drill tests evacuation, not detection</span>}>
      <Loaded live={live}>{({ drills }) => <DrillTable drills={drills} location={location} />}</Loaded>
    </Card>
  );
}

function Switchover({ result }: { result?: Api["DrillSwitchover"] | null }) {
  if (!result) return <span class="muted">Not tried</span>;
  if (result.result === "failed") {
    return (
      <>
        <Badge state="failed" /> <Text text={result.why} />
      </>
    );
  }
  return (
    <>
      <Badge state="done" /> {result.pause_ms != null && `Writes paused for at most ${upperBound(result.pause_ms)}`}
    </>
  );
}

const DATABASE_COLUMNS: Column<Api["DrilledDatabase"]>[] = [
  ["Database", ({ name }) => <LinkTo kind="database" name={name} />, "name"],
  ["Members", ({ from, to }) => `From ${from} to ${to}`, "name"],
  ["Switchover", ({ away }) => <Switchover result={away} />],
  ["Switch back", ({ back }) => <Switchover result={back} />],
];

const EDGE_COLUMNS: Column<[string, Api["DrillRates"]]>[] = [
  ["Edge", ([group]) => group, "name"],
  ["Before", ([, rates]) => (rates.before_milli_rps / 1000).toFixed(1), "number"],
  ["During", ([, rates]) => (rates.during_milli_rps / 1000).toFixed(1), "number"],
];

function Report({ drill }: { drill: Drill }) {
  // The server keeps an evacuation only while its drain is active.
  const hasEvacuation = useFleet().status.drains.some((drain) => drain.id === drill.id);
  const limits = [...drill.not_drilled.map((text) => `Not drilled: ${text}`), ...drill.notes.map(capital)];
  const tools = <a href={withQuery("#/readiness", { loss: drill.location })}>If {drill.location} is lost</a>;
  return (
    <>
      <Card title={`Evacuation of ${drill.location}`} tools={tools}>
        <Facts>
          <Fact name="Result">
            <Result drill={drill} />
          </Fact>
          <Fact name="Started">{dateTime(drill.started_ms)}</Fact>
          <Fact name="Requests, counting retries">{number(drill.requests)}</Fact>
          <Fact name="Traffic was back after">{optionalDuration(drill.returned_ms)}</Fact>
        </Facts>
        <Facts>
          {FIGURES.map((figure) => (
            <Fact name={figure.name}>
              <Measurement drill={drill} figure={figure} />
            </Fact>
          ))}
        </Facts>
      </Card>
      {hasEvacuation && <Evacuations ids={[String(drill.id)]} />}
      {drill.edges && (
        <Card title="Requests per second">
          <Table rows={Object.entries(drill.edges)} columns={EDGE_COLUMNS} />
        </Card>
      )}
      {drill.databases.length > 0 && (
        <Card title="Databases">
          <Table rows={drill.databases} columns={DATABASE_COLUMNS} id={({ name }) => name} />
        </Card>
      )}
      {limits.length > 0 && (
        <Card title="What it does not show">
          <Messages texts={limits} size={10} />
        </Card>
      )}
    </>
  );
}

export function DrillPage({ id }: { id: string }) {
  const live = useLive<Drill>(`drills/${encodeURIComponent(id)}`);
  return (
    <Page title={`Drill ${id}`} command={command(["drill", "report", id])}>
      <Loaded live={live}>{(drill) => <Report drill={drill} />}</Loaded>
    </Page>
  );
}
