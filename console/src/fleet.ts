// The state that every view shares.
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Api } from "./api";
import type { Condition } from "./condition";
import type { Live } from "./live";

export interface Fleet {
  /** The fleet's display name, if it has one. */
  name?: string;
  /** False while the server does not answer. Everything else is then the last that it reported. */
  isLive: boolean;
  condition: Condition;
  problems: Live<Api["Problems"]>;
  me: Api["WhoAmI"];
  status: Api["Status"];
  regions: Api["RegionLine"][];
  cells: Live<Api["Cells"]>;
  volumes: Live<Api["Volumes"]>;
}

export const FleetContext = createContext<Fleet | null>(null);

export function useFleet(): Fleet {
  const fleet = useContext(FleetContext);
  if (!fleet) throw new Error("a view was rendered before the fleet was loaded");
  return fleet;
}

export const providerOf = (region: string) => region.replace(/\/.*/, "");

/** Each provider, followed by its regions. */
export function locations(regions: Api["RegionLine"][]): string[] {
  return [...new Set(regions.flatMap(({ name }) => [providerOf(name), name]))];
}

/** Whether a drain's location is this region or its provider. */
export const drainCovers = (drain: Api["DrainState"], region: string) => `${region}/`.startsWith(`${drain.place}/`);

/** A location is called drained only once the server reports that its drains are done. */
export const drainLabel = (drains: Api["DrainState"][]) =>
  drains.every((drain) => drain.phase === "done") ? "drained" : "draining";
