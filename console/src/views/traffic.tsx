// The overview's map and table of regions, for all traffic or for one service or class.
import { useState } from "preact/hooks";
import { serviceOf } from "../addresses";
import type { Api } from "../api";
import { drainCovers, drainLabel, useFleet } from "../fleet";
import { country, listed, rate } from "../format";
import { useLive, useSlow, type Live } from "../live";
import { MapLegend, RegionMap } from "../map";
import { drainsOf, regionState, type Signals } from "../region-state";
import { route, setQuery, withQuery } from "../session";
import { Region, Share } from "../shares";
import { useStore } from "../store";
import { Badge, Card, Loaded, Notice, Search, Select, Table, type Column } from "../ui";
import { DrainButton } from "./drain-dialog";

const PICKER_SERVICES = 30;

export interface Traffic {
  /** A service or class; empty for all traffic. */
  selected: string;
  regions: Live<Api["Regions"]>;
  signals: Signals;
  /** The selected services whose requests fail, the worst first. */
  failing: string[];
}

export function useTraffic(): Traffic {
  const { status, condition, isLive } = useFleet();
  const selected = useStore(route).query.get("traffic") ?? "";
  const regions = useLive<Api["Regions"]>(withQuery("regions", { traffic: selected }));
  const service = serviceOf(selected);
  const allFailing = (status.failing ?? []).map((line) => line.service);
  const failing = allFailing.filter((name) => !service || name === service);
  // In the sums of a large fleet one failing service disappears, so the regions show that service's requests.
  const query = { service: service || failing[0], recent: "true", limit: 1 };
  const impact = useLive<Api["Impact"]>(withQuery("impact", query));
  const signals = {
    isLive,
    hasFailures: service ? failing.length > 0 : condition.hurtsUsers,
    requests: impact.stale ? [] : (impact.data?.regions ?? []),
    drains: status.drains,
  };
  return { selected, regions, signals, failing };
}

function TrafficPicker({ selected }: { selected: string }) {
  const [search, setSearch] = useState("");
  const { data } = useSlow<Api["Services"]>(withQuery("services", { search, limit: PICKER_SERVICES }));
  const names = data?.services.flatMap((s) => [s.name, ...(s.classes.length > 1 ? s.classes.map((c) => c.name) : [])]);
  const options = [...new Set([...(names ?? []), selected])].filter(Boolean).sort();
  const total = useSlow<Api["Services"]>("services?limit=0").data?.total ?? 0;
  return (
    <>
      {total > PICKER_SERVICES && <Search name="Find a service" value={search} onChange={setSearch} />}
      <Select
        name="Traffic"
        value={selected}
        options={[["", "All traffic"], ...options]}
        onChange={(traffic) => setQuery({ traffic })}
      />
    </>
  );
}

export function TrafficMap({ traffic }: { traffic: Traffic }) {
  const { selected, regions, signals, failing } = traffic;
  const dns = useLive<Api["Dns"]>("dns").data;
  return (
    <Card title="Traffic by region" tools={<TrafficPicker selected={selected} />}>
      {signals.isLive && signals.hasFailures && (
        <Notice tone="plain" title={failing.length ? `Requests to ${listed(failing)} fail.` : "Users are affected."}>
          {failing.length > 1 && `The map marks where those to ${failing[0] ?? ""} do. `}
          Regions that only pass their probes are grey.
        </Notice>
      )}
      <Loaded live={regions}>{(data) => <RegionMap traffic={data} dns={dns} signals={signals} />}</Loaded>
      <MapLegend hasEdges={Boolean(dns?.edges.length)} signals={signals} />
    </Card>
  );
}

function Health({ region, signals }: { region: Api["RegionLine"]; signals: Signals }) {
  const state = regionState(region, signals);
  const drains = signals.drains.filter((drain) => drainCovers(drain, region.name));
  const services = [...new Set(drains.flatMap((drain) => (drain.service ? [drain.service] : [])))];
  const whole = drainsOf(region, drains);
  const drained = whole.length ? drainLabel(whole) : `${drainLabel(drains)} for ${listed(services, 1)}`;
  return (
    <>
      <Badge state={state.text} tone={state.tone} />{" "}
      {drains.length > 0 && state.text !== drained && <Badge state={drained} tone="info" />}
    </>
  );
}

function residency(forbidden: number, classes: number): string {
  if (!forbidden) return "Permitted";
  return forbidden === classes ? "Forbidden" : `Forbidden for ${forbidden} of ${classes} classes`;
}

export function RegionTable({ traffic: { selected, regions, signals } }: { traffic: Traffic }) {
  const classes = regions.data?.classes ?? 0;
  const columns: Column<Api["RegionLine"]>[] = [
    ["Region", (region) => <Region name={region.name} isLink />, "name"],
    ["Health", (region) => <Health region={region} signals={signals} />],
    ["Planned share", (region) => <Share region={region.name} bps={region.share_bps} />],
    ["Total load", (region) => rate(region.milli_rps), "number"],
    ["Capacity", (region) => rate(region.capacity_milli_rps), "number"],
    ["Country", (region) => country(region.jurisdiction)],
    ["Residency", (region) => <span class="muted">{residency(region.forbidden_classes, classes)}</span>],
    ["Action", (region) => <DrainButton action="drain" place={region.name} />, "number"],
  ];
  return (
    <Card title="Regions" tools={<span class="muted">{selected || "All traffic"}. Loads include retries.</span>}>
      <Loaded live={regions}>
        {(data) => <Table rows={data.regions} columns={columns} id={({ name }) => name} />}
      </Loaded>
    </Card>
  );
}
