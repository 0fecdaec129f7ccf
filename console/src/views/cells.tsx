import type { Api } from "../api";
import { Messages } from "../facts";
import { useFleet } from "../fleet";
import { capital, command, country, dateTime, duration, rate } from "../format";
import { Meter, Region } from "../shares";
import { Badge, Card, Empty, List, Loaded, Notice, Page, Table, Text, type Column, type Tone } from "../ui";

const STATE_TONES: Record<string, Tone> = { active: "good", silent: "bad", joining: "warn", "not started": "warn" };

const denyTitle = (deny: Api["DenyLine"]) => `${country(deny.country)} for ${deny.scope ?? "all services"}`;

function Enforcement({ of: { enforced, summary, missing_edges } }: { of: Api["Enforcement"] }) {
  return (
    <>
      <Badge state={enforced ? "enforced" : "committed"} tone={enforced ? "good" : "warn"} />{" "}
      <Text text={capital(summary)} />
      {missing_edges.length > 0 && (
        <p class="muted">
          Disconnected without acknowledging, and may keep their old routes: {missing_edges.join(", ")}
        </p>
      )}
    </>
  );
}

function cellColumns(here: string): Column<Api["CellLine"]>[] {
  const lastSeen = ({ name, last_seen_ms }: Api["CellLine"]) =>
    name === here ? "This cell" : last_seen_ms == null ? "Never" : `${duration(last_seen_ms)} ago`;
  return [
    ["Cell", (c) => <strong>{c.name}</strong>, "name"],
    [
      "State",
      (c) => (
        <>
          <Badge state={c.state} tone={STATE_TONES[c.state] ?? "plain"} />{" "}
          {!c.in_sync && <Badge state="not in sync" tone="warn" />}
        </>
      ),
    ],
    ["Leader", (c) => c.leader || "–", "name"],
    ["Last seen", lastSeen, "number"],
    ["Revision", (c) => c.revision || "–", "name"],
    ["Client groups", (c) => c.client_groups.join(", ") || "–"],
    ["Regions", (c) => c.regions.join(", ") || "–", "wide"],
  ];
}

const DENY_COLUMNS: Column<Api["DenyLine"]>[] = [
  ["ID", (d) => d.id, "name"],
  ["Denied", (d) => <strong>{denyTitle(d)}</strong>],
  ["Enforcement", (d) => <Enforcement of={d.enforcement} />],
  ["Reason", (d) => d.reason, "wide"],
  ["By", (d) => d.by, "name"],
  ["Since", (d) => dateTime(d.at_ms), "name"],
];

const QUOTA_COLUMNS: Column<Api["QuotaLine"]>[] = [
  ["Region", (q) => <Region name={q.region} />, "name"],
  ["Owner", (q) => q.owner, "name"],
  ["Holder", (q) => q.cell, "name"],
  [
    "Used",
    (q) => (
      <Meter fraction={Math.min(1, q.used_milli_rps / Math.max(1, q.quota_milli_rps))} text={rate(q.used_milli_rps)} />
    ),
  ],
  ["Quota", (q) => rate(q.quota_milli_rps), "number"],
  ["Region's limit", (q) => rate(q.limit_milli_rps), "number"],
  ["Lent above it", (q) => (q.lent_milli_rps ? <Badge state={rate(q.lent_milli_rps)} tone="warn" /> : "–"), "number"],
];

function Details({ data }: { data: Api["Cells"] }) {
  if (!data.here) {
    return (
      <div class="card">
        <Empty title="No cells">One group of servers decides for the whole fleet.</Empty>
      </div>
    );
  }
  const revision = (
    <>
      <strong>Revision {data.revision}</strong> <Enforcement of={data.enforcement} />
    </>
  );
  return (
    <>
      {data.problems.map((problem) => (
        <Notice tone="bad" title="Alarm:">
          <Text text={problem} />
        </Notice>
      ))}
      <Card title="All cells">
        <Table rows={data.cells} columns={cellColumns(data.here)} id={(cell) => cell.name} />
        <List items={[revision]} />
      </Card>
      {data.limitations.length > 0 && (
        <Card title={`Limitations of cell ${data.here}`}>
          <Messages texts={data.limitations.map(capital)} size={20} />
        </Card>
      )}
      <Card title="Denies">
        {data.denies.length ? (
          <Table rows={data.denies} columns={DENY_COLUMNS} id={(deny) => deny.id} />
        ) : (
          <Empty title="No country is denied">
            <code>tidegate deny</code> forbids one at once, even in a cell that is cut off.
          </Empty>
        )}
      </Card>
      <Card title="Quotas">
        <Table rows={data.quotas} columns={QUOTA_COLUMNS} id={(quota) => `${quota.region} ${quota.cell}`} size={50} />
      </Card>
    </>
  );
}

export function Cells() {
  return (
    <Page title="Cells" command={command(["cells"])}>
      <Loaded live={useFleet().cells}>{(data) => <Details data={data} />}</Loaded>
    </Page>
  );
}
