import type { Api } from "../api";
import { command, counted } from "../format";
import { useLive } from "../live";
import { route, setQuery, withQuery } from "../session";
import { Split } from "../shares";
import { useStore } from "../store";
import { Badge, Card, Empty, Loaded, Page, Pager, Search, Table, type Column } from "../ui";

const PAGE_SIZE = 25;

function health({ endpoints, endpoints_healthy: healthy, endpoints_unknown: unknown }: Api["ServiceLine"]) {
  if (unknown && healthy + unknown === endpoints)
    return <Badge state={`${unknown} of ${endpoints} unknown`} tone="warn" />;
  return (
    <Badge
      state={`${healthy} of ${endpoints} healthy`}
      tone={healthy === endpoints ? "good" : healthy ? "warn" : "bad"}
    />
  );
}

const COLUMNS: Column<Api["ServiceLine"]>[] = [
  [
    "Service",
    (s) => (
      <>
        <a href={`#/services/${s.name}`}>{s.name}</a>
        <p class="muted">{s.domains.join(", ")}</p>
      </>
    ),
  ],
  ["Endpoints", health],
  ["Classes", (s) => s.classes.length, "number"],
  ["Planned shares", (s) => <Split shares={s.shares} />, "wide"],
];

export function Services() {
  const { query } = useStore(route);
  const [search, offset] = [query.get("search") ?? "", Number(query.get("offset")) || 0];
  const live = useLive<Api["Services"]>(withQuery("services", { search: search.trim(), offset, limit: PAGE_SIZE }));
  const tools = (
    <Search name="Search by name or domain" value={search} onChange={(to) => setQuery({ search: to, offset: 0 })} />
  );
  return (
    <Page title="Services" command={command(["splits"])}>
      <Card title={live.data ? counted(live.data.total, "service") : "Services"} tools={tools}>
        <Loaded live={live}>
          {({ services, total }) => (
            <>
              {services.length ? (
                <Table rows={services} columns={COLUMNS} id={(s) => s.name} />
              ) : (
                <Empty title="No services found" />
              )}
              <Pager offset={offset} size={PAGE_SIZE} total={total} onChange={(to) => setQuery({ offset: to })} />
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
