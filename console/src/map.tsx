// The map. The configuration gives only a region's country, so the regions and edges of a country share one
// marker.
import { geoPath } from "d3-geo";
import { useEffect, useMemo, useState } from "preact/hooks";
import { feature } from "topojson-client";
import type { Api } from "./api";
import { answersOf } from "./dns";
import { country, percent } from "./format";
import { fit, nearest, placeLabels, type Box, type Point } from "./map-layout";
import { edgeState, regionState, type ShownState, type Signals } from "./region-state";
import { Empty, useWidth, type Tone } from "./ui";

type Topology = Parameters<typeof feature>[0];
interface World {
  centres: Record<string, Point>;
  topology: Topology;
}
interface Edge {
  group: string;
  state: ShownState;
  /** The DNS names that lead to it. */
  names: string[];
}
type Region = Api["RegionLine"] & { state: ShownState };
interface Site {
  code: string;
  regions: Region[];
  edges: Edge[];
  /** The number of selected classes that may not be served in this country. */
  forbidden: number;
}

const HEIGHT = 460;
const ROWS_MAX = 5;
const EDGES_MAX = 3;
const ROW_HEIGHT = 19;
/** From the most noteworthy to the least. A drain comes before health, so that a drained country is not green. */
const TONE_ORDER: Tone[] = ["bad", "warn", "info", "good", "plain"];
let cachedWorld: World | undefined;

/** Retries on every render until the file has loaded. */
function useWorld() {
  const [world, setWorld] = useState(cachedWorld);
  useEffect(() => {
    if (world) return;
    const loaded = fetch("world.json").then((response) =>
      response.ok ? (response.json() as Promise<World>) : undefined,
    );
    loaded.then((file) => setWorld((cachedWorld ??= file))).catch(() => undefined);
  });
  return world;
}

function worstFirst(a: { state: ShownState }, b: { state: ShownState }): number {
  return TONE_ORDER.indexOf(a.state.tone) - TONE_ORDER.indexOf(b.state.tone);
}

/** The edges in a country, unhealthy ones first. */
function edgesIn(code: string, signals: Signals, dns?: Api["Dns"]): Edge[] {
  if (!dns) return [];
  return dns.edges
    .filter((edge) => edge.jurisdiction === code)
    .map((edge) => ({
      group: edge.group,
      state: edgeState(edge, signals),
      names: answersOf(dns, edge.group).map(({ name }) => name),
    }))
    .sort(worstFirst);
}

/** Each edge takes two rows of a label, whatever leads to it, so that a failover does not move the labels. */
const edgeRows = (edges: Edge[]) => 2 * Math.min(edges.length, EDGES_MAX) + Number(edges.length > EDGES_MAX);

function sitesOf(traffic: Api["Regions"], signals: Signals, dns?: Api["Dns"]): Site[] {
  const codes = [...traffic.regions, ...(dns?.edges ?? [])].map(({ jurisdiction }) => jurisdiction);
  return [...new Set(codes)].map((code) => {
    const regions = traffic.regions
      .filter((region) => region.jurisdiction === code)
      .map((region) => ({ ...region, state: regionState(region, signals) }));
    return { code, regions, edges: edgesIn(code, signals, dns), forbidden: regions[0]?.forbidden_classes ?? 0 };
  });
}

function layOut(world: World, sites: Site[], traffic: Api["Regions"], width: number) {
  const codes = [...sites.map((site) => site.code), ...traffic.groups.map((group) => group.jurisdiction)];
  const projection = fit(
    codes.flatMap((code) => (world.centres[code] ? [world.centres[code]] : [])),
    width,
    HEIGHT,
  );
  const path = geoPath(projection).digits(1);
  const objects = world.topology.objects.countries;
  const countries = objects?.type === "GeometryCollection" ? feature(world.topology, objects).features : [];
  const outlines = countries.map((f) => ({ code: String(f.id), d: path(f) ?? "" })).filter(({ d }) => d);
  // A code that is not on the map is drawn in its centre, as a label without a marker.
  const point = (code: string): Point =>
    (world.centres[code] && projection(world.centres[code])) ?? [width / 2, HEIGHT / 2];
  const sizes = sites.map(({ code, regions, edges, forbidden }) => ({
    at: point(code),
    width: Math.min(250, Math.max(176, 78 + 6.3 * Math.max(0, ...regions.map(({ name }) => name.length)))),
    height: 14 + ROW_HEIGHT * (1 + Math.min(regions.length, ROWS_MAX) + edgeRows(edges) + Math.sign(forbidden)),
  }));
  return { outlines, point, boxes: placeLabels(sizes, width, HEIGHT) };
}

function siteTone({ regions, edges }: Site): Tone {
  const [worst] = [...regions, ...edges].sort(worstFirst);
  return worst?.state.tone ?? "plain";
}

const describeRegion = ({ name, state, share_bps }: Region) => `${name}: ${state.text}, ${percent(share_bps)}`;
const describeEdge = ({ group, state }: Edge) => `Edge ${group}: ${state.text}`;

/** A row has room for one value. Colour alone must not carry a failure or a drain, so those are named. */
function regionValue({ state, share_bps }: Region): string {
  const isNamed = state.text === "failing" || (!share_bps && ["down", "draining", "drained"].includes(state.text));
  return isNamed ? state.text : percent(share_bps);
}

function EdgeRows({ edge }: { edge: Edge }) {
  const { group, state, names } = edge;
  const more = names.length > 1 ? ` and ${names.length - 1} more` : "";
  return (
    <>
      <div class={state.tone} title={describeEdge(edge)}>
        <i class="dot edge" />
        <span>{group}</span>
        <b>{state.text}</b>
      </div>
      <small title={names.join("\n")}>{names[0] ? names[0] + more : "In no DNS answer"}</small>
    </>
  );
}

function Label({ site, box, classes }: { site: Site; box: Box; classes: number }) {
  const { regions, edges, forbidden } = site;
  const shown = regions.length > ROWS_MAX ? regions.toSorted(worstFirst).slice(0, ROWS_MAX - 1) : regions;
  return (
    <div
      class={`map-label ${siteTone(site)}`}
      style={{ left: `${box.x}px`, top: `${box.y}px`, width: `${box.width}px` }}
    >
      <strong>{country(site.code)}</strong>
      {shown.map((region) => (
        <div class={region.state.tone} title={describeRegion(region)}>
          <i class="dot" />
          <span>{region.name}</span>
          <b>{regionValue(region)}</b>
        </div>
      ))}
      {shown.length < regions.length && <small>and {regions.length - shown.length} more</small>}
      {edges.slice(0, EDGES_MAX).map((edge) => (
        <EdgeRows edge={edge} />
      ))}
      {edges.length > EDGES_MAX && <small>and {edges.length - EDGES_MAX} more</small>}
      {forbidden > 0 && (
        <small>{forbidden === classes ? "Forbidden" : `Forbidden for ${forbidden} of ${classes} classes`}</small>
      )}
    </div>
  );
}

function Marker({ site, at: [x, y], forbidden }: { site: Site; at: Point; forbidden: boolean }) {
  const share = site.regions.reduce((sum, region) => sum + region.share_bps, 0);
  const lines = [...site.regions.map(describeRegion), ...site.edges.map(describeEdge)];
  return (
    <g class={`marker ${siteTone(site)} ${forbidden ? "forbidden" : ""}`} transform={`translate(${x} ${y})`}>
      <title>{[country(site.code), ...lines].join("\n")}</title>
      <circle class="halo" r={5 + Math.sqrt(share) / 4} />
      <circle class="core" r={4.5} />
      {forbidden && <path d="M-3 3 3 -3" />}
    </g>
  );
}

/** Arcs from each client group to the other countries that serve it. */
function flows(traffic: Api["Regions"], sites: Site[], point: (code: string) => Point) {
  return traffic.groups.flatMap((group) =>
    sites.map(({ code, regions }) => {
      const there = group.shares.filter((share) => regions.some(({ name }) => name === share.region));
      const bps = there.reduce((sum, share) => sum + share.share_bps, 0);
      if (!bps || code === group.jurisdiction) return null;
      const [[x1, y1], [x2, y2]] = [point(group.jurisdiction), point(code)];
      const d = `M${x1} ${y1}Q${(x1 + x2) / 2 + (y2 - y1) / 4} ${(y1 + y2) / 2 - (x2 - x1) / 4} ${x2} ${y2}`;
      return (
        <path class="flow" d={d} stroke-width={1.5 + bps / 2500}>
          <title>{`${percent(bps)} of ${group.name} goes to ${country(code)}`}</title>
        </path>
      );
    }),
  );
}

interface RegionMapProps {
  traffic: Api["Regions"];
  dns?: Api["Dns"];
  signals: Signals;
}

export function RegionMap({ traffic, dns, signals }: RegionMapProps) {
  const world = useWorld();
  const [element, width] = useWidth();
  const sites = sitesOf(traffic, signals, dns);
  const shape = JSON.stringify([
    sites.map(({ code, regions, forbidden }) => [code, regions.map(({ name }) => name), forbidden > 0]),
    sites.map(({ edges }) => edges.length),
    traffic.groups.map((group) => group.jurisdiction),
  ]);
  const layout = useMemo(() => world && width > 0 && layOut(world, sites, traffic, width), [world, width, shape]);
  const site = (code: string) => sites.find((s) => s.code === code);
  const isForbidden = (code: string) =>
    traffic.classes > 0 && (traffic.permitted?.includes(code) === false || site(code)?.forbidden === traffic.classes);
  const isPermitted = (code: string) => Boolean(site(code)?.regions.length || traffic.permitted);
  const fill = (code: string) => (isForbidden(code) ? "forbidden" : isPermitted(code) ? "permitted" : "");
  return (
    <div class="map" ref={element} style={{ height: `${HEIGHT}px` }}>
      {!layout && <Empty title="Loading the map…" />}
      {layout && (
        <svg
          width={width}
          height={HEIGHT}
          role="img"
          aria-label="Map of the regions. The table below has the same figures."
        >
          <pattern id="hatch" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
            <rect width="6" height="6" />
            <path d="M3 0v6" />
          </pattern>
          {layout.outlines.map(({ code, d }) => (
            <path class={`land ${fill(code)}`} d={d} data-country={code} />
          ))}
          <g>{flows(traffic, sites, layout.point)}</g>
          {sites.map((s, index) => {
            const [at, box] = [layout.point(s.code), layout.boxes[index]];
            return (
              world?.centres[s.code] && (
                <g key={s.code}>
                  {box && <path class="leader" d={`M${at.join()}L${nearest(box, at).join()}`} />}
                  <Marker site={s} at={at} forbidden={isForbidden(s.code)} />
                </g>
              )
            );
          })}
        </svg>
      )}
      {layout &&
        layout.boxes.map((box, i) => box && sites[i] && <Label site={sites[i]} box={box} classes={traffic.classes} />)}
    </div>
  );
}

export function MapLegend({ hasEdges, signals }: { hasEdges: boolean; signals: Signals }) {
  if (!signals.isLive) return null;
  return (
    <footer class="legend">
      <span class={signals.hasFailures ? "plain" : "good"}>
        <i class="dot" /> {signals.hasFailures ? "Passes probes" : "Healthy"}
      </span>
      <span class="warn">
        <i class="dot" /> Degraded or unknown
      </span>
      <span class="bad">
        <i class="dot" /> Down or failing
      </span>
      {signals.drains.length > 0 && (
        <span class="info">
          <i class="dot" /> Draining or drained
        </span>
      )}
      {hasEdges && (
        <span class="plain">
          <i class="dot edge" /> Edge
        </span>
      )}
      <span>
        <i class="key forbidden" /> Forbidden
      </span>
      <span>
        <i class="key flow" /> Traffic between countries
      </span>
    </footer>
  );
}
