// A stacked step chart over time.
import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { time } from "./format";
import { theme } from "./session";
import { useStore } from "./store";
import { useWidth } from "./ui";

export interface Series {
  name: string;
  color: string;
  values: number[];
  /** Drawn as a dashed line instead of being stacked. */
  line?: boolean;
}

interface Props {
  name: string;
  /** Unix milliseconds, ascending. */
  times: number[];
  series: Series[];
  format: (value: number) => string;
  max?: number;
}

const HEIGHT = 230;

/** Areas are drawn from the top of the stack down, so that each covers the lower part of the one before. */
function stack(series: Series[]): number[][] {
  const total = (from: number, at: number) =>
    series.slice(from).reduce((sum, s) => sum + (s.line ? 0 : (s.values[at] ?? 0)), 0);
  return series.map((s, index) => (s.line ? s.values : s.values.map((_, at) => total(index, at))));
}

function options(element: HTMLElement, width: number, latest: () => Props): uPlot.Options {
  const { series, format, max } = latest();
  const style = getComputedStyle(element);
  const grid = { stroke: style.getPropertyValue("--border"), width: 1 };
  const axis = {
    stroke: style.getPropertyValue("--muted"),
    font: `11px ${style.fontFamily}`,
    grid,
    ticks: { show: false },
  };
  const value = (index: number, at: number | null) => format(latest().series[index - 1]?.values.at(at ?? -1) ?? 0);
  return {
    width,
    height: HEIGHT,
    ms: 1,
    padding: [12, 28, 0, 0],
    cursor: {
      y: false,
      points: { show: false },
      drag: { x: false },
      // A sample holds until the next one, so the nearest may be the wrong one.
      dataIdx: (plot, _series, nearest, x) => ((plot.data[0][nearest] ?? 0) > x ? Math.max(0, nearest - 1) : nearest),
    },
    legend: { markers: { width: 0, fill: (_, index) => series[index - 1]?.color ?? "" } },
    scales: { y: { range: (_plot, _low, high) => [0, max ?? Math.ceil(high * 1.1 + 1)] } },
    axes: [
      { ...axis, size: 30, space: 90, grid: { show: false }, values: (_, ticks) => ticks.map(time) },
      {
        ...axis,
        incrs: max ? [max / 4] : [1, 2, 5, 10, 20, 50, 100, 500, 1e3, 5e3, 1e4, 1e5],
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      { label: "Time", value: (_plot, ms, _index, at) => (at === null ? "now" : time(ms)) },
      ...series.map(({ name, color, line }): uPlot.Series => ({
        label: name,
        ...(line ? { stroke: color, width: 2, dash: [6, 4] } : { fill: color, width: 0 }),
        paths: uPlot.paths.stepped?.({ align: 1 }),
        points: { show: false },
        value: (_plot, _sum, index, at) => value(index, at),
      })),
    ],
  };
}

export function Chart(props: Props) {
  const [element, width] = useWidth();
  const [plot, latest] = [useRef<uPlot | null>(null), useRef(props)];
  latest.current = props;
  const layout = [width, useStore(theme), props.series.map((s) => s.name + s.color).join()];
  const data = (): uPlot.AlignedData => [props.times, ...stack(props.series)];
  useLayoutEffect(() => {
    if (!element.current || !width) return;
    const created = new uPlot(
      options(element.current, width, () => latest.current),
      data(),
      element.current,
    );
    plot.current = created;
    return () => created.destroy();
  }, layout);
  useLayoutEffect(() => plot.current?.setData(data()));
  return <div class="chart" role="figure" aria-label={props.name} ref={element} />;
}
