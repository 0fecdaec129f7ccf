// The state that every view shares.
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Api } from "./api";
import type { Live } from "./live";

export interface Fleet {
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

/** Each provider, followed by its regions. */
export function locations(regions: Api["RegionLine"][]): string[] {
  return [...new Set(regions.flatMap(({ name }) => [name.replace(/\/.*/, ""), name]))];
}

// prettier-ignore
const PALETTE = [
  "#4f8fe6", "#f0a23c", "#8e6fe0", "#2fb5a3", "#e2739f", "#8fb63f", "#3fb6dc", "#c98358", "#d9c545", "#5a68b8", "#b667c4", "#7d9aa8",
];

/** A region has the same colour in every bar and chart. */
export function useRegionColor(): (region: string) => string {
  const { regions } = useFleet();
  return (region) => PALETTE[regions.findIndex(({ name }) => name === region) % PALETTE.length] ?? "#8892a0";
}
