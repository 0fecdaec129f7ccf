// Providers and regions: their health, their requests and the probers' votes.
import type { Api } from "../api";
import { providerOf, drainCovers, useFleet } from "../fleet";
import { capital, command, country, rate } from "../format";
import { useLive } from "../live";
import { regionState } from "../region-state";
import { LinkTo, RelatedProblems, useSelectedName } from "../related";
import { requestColumns } from "../request-columns";
import { withQuery } from "../session";
import { Region, Share } from "../shares";
import { slowVersion, useSnapshot } from "../snapshot";
import { Badge, Card, Loaded, Page, Table, type Column } from "../ui";
import { DrainButton } from "./drain-dialog";
import { VerdictCards } from "./votes";

type RegionLine = Api["RegionLine"];

/** Whether `name` is the provider or region `location`, or lies in it. */
const isWithin = (name: string, location: string) => `${name}/`.startsWith(`${location}/`);

/** The same state as on the map, where a region that is drained or whose requests fail is not green. */
function Health({ region, requests }: { region: RegionLine; requests: Api["ImpactLine"][] }) {
  const { status, isLive } = useFleet();
  const hasFailures = Boolean(status.failing?.length);
  const { text, tone } = regionState(region, { isLive, hasFailures, requests, drains: status.drains });
  const hasDrain = status.drains.some((drain) => drainCovers(drain, region.name));
  return (
    <>
      <Badge state={text === "empty" ? "no endpoints" : text} tone={tone} />{" "}
      {hasDrain && text !== "drained" && text !== "draining" && <Badge state="has a drain" tone="info" />}
    </>
  );
}

function RegionTable({ regions }: { regions: RegionLine[] }) {
  const impact = useLive<Api["Impact"]>("impact?limit=0");
  const requests = impact.data?.regions ?? [];
  const requestsOf = (region: RegionLine) => requests.find((line) => line.name === region.name);
  const columns: Column<RegionLine>[] = [
    ["Region", (region) => <Region name={region.name} isLink />, "name"],
    ["Health", (region) => <Health region={region} requests={requests} />, "name"],
    ...requestColumns(regions, requestsOf),
    ["Planned share", (region) => <Share region={region.name} bps={region.share_bps} />],
    ["Capacity", (region) => rate(region.capacity_milli_rps), "number"],
    ["Country", (region) => country(region.jurisdiction), "name"],
    ["Action", (region) => <DrainButton action="drain" place={region.name} />, "number"],
  ];
  return (
    <>
      <Table rows={regions} columns={columns} id={(region) => region.name} size={50} />
      {impact.error?.body && <footer class="muted">Requests may be out of date: {impact.error.message}.</footer>}
    </>
  );
}

function ProviderHealth({ name }: { name: string }) {
  const { regions, status } = useFleet();
  const verdict = status.unwell.find((subject) => subject.what === `provider ${name}`);
  if (verdict) return <Badge state={verdict.health} />;
  const used = regions.filter((region) => isWithin(region.name, name) && region.health !== "empty");
  if (!used.length) return <Badge state="no endpoints" />;
  const healthy = used.filter((region) => region.health === "healthy").length;
  return <Badge state={`${healthy} of ${used.length} pass probes`} tone={healthy === used.length ? "good" : "warn"} />;
}

/** A provider has the colour of its first region. */
function ProviderShare({ name }: { name: string }) {
  const regions = useFleet().regions.filter((region) => isWithin(region.name, name));
  const total = regions.reduce((sum, region) => sum + region.share_bps, 0);
  return <Share region={regions[0]?.name ?? name} bps={Math.min(10_000, total)} />;
}

function Providers() {
  const { regions, status } = useFleet();
  const providers = [...new Set(regions.map((region) => providerOf(region.name)))];
  const protectionOf = (name: string) => status.losses?.find((loss) => loss.location === name)?.protection;
  const columns: Column<string>[] = [
    ["Provider", (name) => <LinkTo kind="provider" name={name} />, "name"],
    ["Regions", (name) => <ProviderHealth name={name} />],
    ["Planned share", (name) => <ProviderShare name={name} />],
    ["If it is lost", (name) => <Badge state={protectionOf(name) ?? "not assessed"} />],
    ["Action", (name) => <DrainButton action="drain" place={name} />, "number"],
  ];
  return (
    <Card title="Providers">
      <Table rows={providers} columns={columns} id={(name) => name} />
    </Card>
  );
}

function Location({ name }: { name: string }) {
  const regions = useFleet().regions.filter((region) => isWithin(region.name, name));
  const kind = name.includes("/") ? "region" : "provider";
  const path = `explain/${kind}/${name.split("/").map(encodeURIComponent).join("/")}`;
  // An explanation has a line for every class in the location, so it is large.
  const version = `${slowVersion()} ${regions.map((region) => region.health).join()}`;
  const explanation = useSnapshot<Api["Explanation"]>(path, version);
  const tools = (
    <>
      <a href={withQuery("#/endpoints", { location: name })}>Its endpoints</a>
      <a href={withQuery("#/readiness", { loss: name })}>If it is lost</a>
      {kind === "region" ? (
        <a href={withQuery("#/regions", { name: providerOf(name) })}>All of {providerOf(name)}</a>
      ) : (
        <DrainButton action="drain" place={name} />
      )}
    </>
  );
  return (
    <Page title={`${capital(kind)} ${name}`} command={command(["explain", kind, name])}>
      <RelatedProblems kinds={[kind]} name={name} />
      {regions.length > 0 && (
        <Card title="Traffic in the last minute" tools={tools}>
          <RegionTable regions={regions} />
        </Card>
      )}
      <Loaded live={explanation}>{(data) => <VerdictCards explanation={data} />}</Loaded>
    </Page>
  );
}

export function Regions() {
  const name = useSelectedName();
  const { regions } = useFleet();
  if (name) return <Location key={name} name={name} />;
  return (
    <Page title="Regions" command={command(["verdicts"])}>
      <RelatedProblems kinds={["provider", "region"]} />
      <Card title="All regions" tools={<span class="muted">Requests of the last minute</span>}>
        <RegionTable regions={regions} />
      </Card>
      <Providers />
    </Page>
  );
}
