// Reduces the Natural Earth countries to what the map needs.
import { geoArea, geoCentroid } from "d3-geo";
import { createRequire } from "node:module";
import { feature, quantize } from "topojson-client";
import { topology } from "topojson-server";
import { filter, filterWeight, presimplify, quantile, simplify } from "topojson-simplify";

const require = createRequire(import.meta.url);
/** The share of the outlines' points that is kept. */
const DETAIL = 0.13;

/** The centre of the largest polygon, so that overseas territories do not move a country's marker. */
function centre({ type, coordinates }) {
  const polygons = (type === "Polygon" ? [coordinates] : coordinates).map((c) => ({ type: "Polygon", coordinates: c }));
  const [largest] = polygons.sort((a, b) => geoArea(b) - geoArea(a));
  return { area: geoArea(largest), at: geoCentroid(largest).map((degrees) => Math.round(degrees * 10) / 10) };
}

/** Outlines and centres by ISO 3166 code. A country that is too small to draw still has a centre. */
export function world() {
  const atlas = require("world-atlas/countries-50m.json");
  const codes = new Map(require("i18n-iso-countries/codes.json").map(([alpha2, , numeric]) => [numeric, alpha2]));
  const countries = feature(atlas, atlas.objects.countries).features;
  const features = countries
    .map((country) => ({ ...country, id: codes.get(country.id) ?? "", properties: {} }))
    .filter(({ id }) => id !== "AQ");
  // Some territories share their country's code, and the last entry wins.
  const bySize = features.map((f) => ({ id: f.id, ...centre(f.geometry) })).sort((a, b) => a.area - b.area);
  const centres = Object.fromEntries(bySize.filter(({ id }) => id).map(({ id, at }) => [id, at]));
  const weighted = presimplify(topology({ countries: { type: "FeatureCollection", features } }));
  const weight = quantile(weighted, DETAIL);
  const simple = simplify(weighted, weight);
  return JSON.stringify({ centres, topology: quantize(filter(simple, filterWeight(simple, weight * 4)), 8000) });
}
