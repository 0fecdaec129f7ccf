// The colours of regions, grouped by provider.
import type { Api } from "./api";
import { providerOf, useFleet } from "./fleet";

/** One family of shades for each provider. None is red or green, which stand for health. */
const SHADES = [
  ["#4f8fe6", "#2457a8", "#9cc3f5", "#3a72c9", "#75a9ee"],
  ["#f0a23c", "#b06a10", "#f8d094", "#d38522", "#f5ba68"],
  ["#9670e4", "#5f3cae", "#cbb6f5", "#7a54cb", "#b193ed"],
  ["#2bb3c0", "#14727d", "#94dfe6", "#1e929e", "#5fcad4"],
  ["#e273b4", "#a63c7a", "#f4b8da", "#c65697", "#ec96c8"],
  ["#a88b6a", "#6e5538", "#d8c4ab", "#8b6f50", "#c1a88a"],
];
const UNKNOWN_REGION_COLOR = "#8892a0";

function regionColor(regions: Api["RegionLine"][], region: string): string {
  const names = regions.map(({ name }) => name);
  const providers = [...new Set(names.map(providerOf))];
  const provider = providerOf(region);
  const shades = SHADES[providers.indexOf(provider) % SHADES.length] ?? [];
  const position = names.filter((name) => providerOf(name) === provider).indexOf(region);
  return shades[position % shades.length] ?? UNKNOWN_REGION_COLOR;
}

/** A region has the same colour in every bar and chart, and a provider's regions are shades of one colour. */
export function useRegionColor(): (region: string) => string {
  const { regions } = useFleet();
  return (region) => regionColor(regions, region);
}
