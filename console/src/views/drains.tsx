import type { Api } from "../api";
import { useFleet } from "../fleet";
import { command, dateTime, rate } from "../format";
import { Badge, Card, Empty, Page, Prose, Table, type Column } from "../ui";
import { DrainButton } from "./drain-dialog";
import { Evacuations } from "./evacuations";

const COLUMNS: Column<Api["DrainState"]>[] = [
  [
    "Location",
    (d) => (
      <>
        <strong>{d.place}</strong>
        <p class="muted">{d.service ?? "All services"}</p>
      </>
    ),
    "name",
  ],
  [
    "Progress",
    (d) => (
      <>
        <Badge state={d.phase} tone={d.phase === "done" ? "info" : undefined} /> {d.drill && <Badge state="drill" />}{" "}
        {d.break_glass && <Badge state="break-glass" tone="bad" />}
      </>
    ),
  ],
  [
    "Reason",
    (d) => (
      <>
        <p>{d.reason}</p>
        {d.waits.slice(0, 3).map((wait) => (
          <Prose text={wait} muted />
        ))}
      </>
    ),
    "wide",
  ],
  ["By", (d) => d.by, "name"],
  ["New requests", (d) => (d.new_requests_milli_rps == null ? "–" : rate(d.new_requests_milli_rps)), "number"],
  ["Open", (d) => d.in_progress ?? "–", "number"],
  ["Ends", (d) => (d.until_ms ? dateTime(d.until_ms) : "When restored"), "name"],
  ["Action", (d) => <DrainButton action="restore" place={d.place} service={d.service ?? ""} owner={d.by} />, "number"],
];

export function Drains() {
  const { drains } = useFleet().status;
  return (
    <Page title="Drains" command={command(["drains"])}>
      <Card title="Active drains" tools={<DrainButton action="drain" place="" />}>
        {drains.length ? (
          <Table rows={drains} columns={COLUMNS} id={(drain) => drain.id} />
        ) : (
          <Empty title="Nothing is drained">
            A drain moves traffic off a provider, region, endpoint or client group in safe steps.
          </Empty>
        )}
      </Card>
      {drains.length > 0 && <Evacuations ids={drains.map((drain) => String(drain.id))} />}
    </Page>
  );
}
