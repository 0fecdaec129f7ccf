// The state in which the map shows a region or an edge. Probes alone would leave it green while requests fail.
import type { Api } from "./api";
import { drainCovers, drainLabel } from "./fleet";
import { label } from "./format";
import { failureTone } from "./impact";
import { toneOf, type Tone } from "./ui";

/** Everything besides probes that bears on the selected traffic. */
export interface Signals {
  isLive: boolean;
  /** Whether users' requests fail. The place of the failure may be unknown, so nothing then counts as healthy. */
  hasFailures: boolean;
  /** Recent requests, by region. */
  requests: Api["ImpactLine"][];
  drains: Api["DrainState"][];
}

export interface ShownState {
  text: string;
  tone: Tone;
}

const UNKNOWN: ShownState = { text: "not known", tone: "plain" };

function probedState(health: string, drains: Api["DrainState"][], signals: Signals): ShownState {
  const tone = toneOf(health);
  if (drains.length && tone !== "bad" && tone !== "warn") return { text: drainLabel(drains), tone: "info" };
  if (tone === "good" && signals.hasFailures) return { text: "passes probes", tone: "plain" };
  return { text: label(health), tone };
}

/** A drain of one service counts once it leaves the region none of the selected traffic. */
export function drainsOf(region: Api["RegionLine"], drains: Api["DrainState"][]): Api["DrainState"][] {
  return drains.filter((drain) => drainCovers(drain, region.name) && (!drain.service || region.share_bps === 0));
}

export function regionState(region: Api["RegionLine"], signals: Signals): ShownState {
  if (!signals.isLive) return UNKNOWN;
  const probed = probedState(region.health, drainsOf(region, signals.drains), signals);
  const failure = failureTone(signals.requests.find((line) => line.name === region.name)?.state);
  return failure && probed.tone !== "bad" ? { text: "failing", tone: failure } : probed;
}

export function edgeState(edge: Api["PublicEdgeLine"], signals: Signals): ShownState {
  if (!signals.isLive) return UNKNOWN;
  const drains = signals.drains.filter((drain) => drain.place === `group:${edge.group}` && !drain.service);
  return probedState(edge.health, drains, signals);
}
