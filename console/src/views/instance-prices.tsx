// The prices and carbon intensities that cost decisions use now, and the feeds that fail to update them.
import type { Api } from "../api";
import { ago, Messages } from "../facts";
import { command, mass, money } from "../format";
import { useLive } from "../live";
import { Region } from "../shares";
import { Badge, Card, Loaded, Table, type Column } from "../ui";

function spotPrice(pool: Api["PoolLine"]): string {
  if (!pool.spot_available) return "Unavailable";
  return pool.spot_micros == null ? "–" : money(pool.spot_micros);
}

function Age({ pool }: { pool: Api["PoolLine"] }) {
  if (pool.stale) return <Badge state="stale" tone="warn" />;
  return <>{pool.age_ms == null ? "Configured value" : ago(pool.age_ms)}</>;
}

const COLUMNS: Column<Api["PoolLine"]>[] = [
  ["Region", (pool) => <Region name={pool.region} isLink />, "name"],
  ["On demand", (pool) => money(pool.on_demand_micros), "number"],
  ["Spot", spotPrice, "number"],
  ["CO₂e per kWh", (pool) => (pool.carbon_mg_per_kwh == null ? "–" : mass(pool.carbon_mg_per_kwh)), "number"],
  ["Updated", (pool) => <Age pool={pool} />],
];

function feedProblems({ feeds, doubted }: Api["CostFeeds"]): string[] {
  const failures = feeds.flatMap((feed) => feed.failing.map((error) => `Feed ${feed.name} fails for ${error}`));
  return [...failures, ...doubted.map((figure) => `Rejected ${figure}`)];
}

export function InstancePrices() {
  const live = useLive<Api["CostFeeds"]>("cost/feeds");
  return (
    <Loaded live={live}>
      {(data) => (
        <Card title="Prices per instance-hour" tools={<code class="muted">{command(["cost", "feeds"])}</code>}>
          <Table rows={data.pools} columns={COLUMNS} size={10} />
          <Messages texts={feedProblems(data)} />
        </Card>
      )}
    </Loaded>
  );
}
