// Fits the map to the fleet, and finds room for each country's label.
import { geoMercator, type GeoProjection } from "d3-geo";

export type Point = [number, number];
export interface Box {
  x: number;
  y: number;
  width: number;
  height: number;
}

/** The space around each country's centre that stays in view, in degrees of longitude and latitude. */
const MARGIN: Point = [20, 9];

export function fit(centres: Point[], width: number, height: number): GeoProjection {
  const around = ([lon, lat]: Point, side: number) => [
    Math.max(-179, Math.min(179, lon + side * MARGIN[0])),
    Math.max(-60, Math.min(75, lat + side * MARGIN[1])),
  ];
  const shown: Point[] = centres.length
    ? centres
    : [
        [-120, -30],
        [140, 55],
      ];
  const coordinates = shown.flatMap((centre) => [around(centre, -1), around(centre, 1)]);
  return geoMercator()
    .fitExtent(
      [
        [24, 24],
        [width - 24, height - 24],
      ],
      { type: "MultiPoint", coordinates },
    )
    .clipExtent([
      [0, 0],
      [width, height],
    ]);
}

/** The point of `box` that is nearest to a point. */
export function nearest(box: Box, [x, y]: Point): Point {
  return [Math.max(box.x, Math.min(box.x + box.width, x)), Math.max(box.y, Math.min(box.y + box.height, y))];
}

const distance = (a: Point, b: Point) => Math.hypot(a[0] - b[0], a[1] - b[1]);
const overlap = (a: Box, b: Box, gap: number) =>
  a.x < b.x + b.width + gap && b.x < a.x + a.width + gap && a.y < b.y + b.height + gap && b.y < a.y + a.height + gap;

/**
 * Puts each label at the nearest free position, on the side that faces away from neighbouring markers. A label for
 * which there is no room is left out.
 */
export function placeLabels(labels: { at: Point; width: number; height: number }[], width: number, height: number) {
  const placed: (Box | undefined)[] = [];
  for (const label of labels) {
    let best: { box: Box; cost: number } | undefined;
    const neighbours = labels.filter((other) => other !== label && distance(other.at, label.at) < 60);
    for (let x = 8; x + label.width <= width - 8; x += 8) {
      for (let y = 8; y + label.height <= height - 8; y += 8) {
        const box = { x, y, width: label.width, height: label.height };
        const end = nearest(box, label.at);
        const reach = distance(end, label.at);
        const crossings = neighbours.filter((other) => distance(end, other.at) < reach).length;
        const cost = reach + distance([x + box.width / 2, y + box.height / 2], label.at) / 4 + 20 * crossings;
        if (reach > 170 || (best && cost >= best.cost)) continue;
        if (labels.some(({ at }) => distance(nearest(box, at), at) < 34)) continue;
        if (!placed.some((other) => other && overlap(box, other, 8))) best = { box, cost };
      }
    }
    placed.push(best?.box);
  }
  return placed;
}
