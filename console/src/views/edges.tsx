// Edges, and the DNS names that lead to them.
import type { Api } from "../api";
import { answersOf, namesOf } from "../dns";
import { country, label, percent } from "../format";
import { Badge, Card, Table, type Column } from "../ui";
import { DrainButton } from "./drain-dialog";

function Part({ name, edge }: { name: string; edge: Api["NameEdgeLine"] }) {
  const share = edge.share_bps > 0 ? percent(edge.share_bps) : edge.status === "usable" && "in reserve";
  return (
    <p>
      {name} <span class="muted">{share}</span> {edge.status !== "usable" && <Badge state={edge.status} />}
    </p>
  );
}

export function Edges({ dns }: { dns: Api["Dns"] }) {
  const columns: Column<Api["PublicEdgeLine"]>[] = [
    [
      "Edge",
      (edge) => (
        <>
          <strong>{edge.group}</strong>
          <p class="muted">{edge.hostname ?? edge.addresses.join(", ")}</p>
        </>
      ),
      "name",
    ],
    ["Country", (edge) => country(edge.jurisdiction)],
    ["Region", (edge) => edge.region ?? "Not declared"],
    [
      "Health",
      (edge) => (
        <span title={edge.evidence || label(edge.health)}>
          <Badge state={edge.health} />
        </span>
      ),
    ],
    ["DNS names", (edge) => namesOf(dns, edge.group).map((part) => <Part {...part} />), "wide"],
    [
      "Action",
      ({ group }) => answersOf(dns, group).length > 0 && <DrainButton action="drain" place={`group:${group}`} />,
      "number",
    ],
  ];
  const servers = dns.servers.map((server) => (
    <span class="muted">
      {server.name} <Badge state={server.state} />
    </span>
  ));
  return (
    <Card title="Edges" tools={servers}>
      <Table rows={dns.edges} columns={columns} id={(edge) => edge.group} />
    </Card>
  );
}
