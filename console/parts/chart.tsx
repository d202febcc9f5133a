/** A time series chart, drawn with uPlot. The legend shows the values under the pointer, or the latest values. */
import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';

import { useCell } from '../data/cell.js';
import { time } from '../data/format.js';
import type { Sample } from '../data/live.js';
import { isDark } from '../data/theme.js';

const HEIGHT = 170;

export interface Line {
  readonly label: string;
  readonly color: string;
  /** Returns the line's value in a sample, or null to leave a gap. */
  readonly value: (sample: Sample) => number | null;
  readonly isFilled?: boolean;
  readonly isDashed?: boolean;
}

export interface ChartSpec {
  readonly title: string;
  readonly lines: readonly Line[];
  readonly format: (value: number | null | undefined) => string;
  /** A fixed maximum for the y-axis. */
  readonly max?: number;
  /** Places the y-axis ticks at powers of two. */
  readonly isBytes?: boolean;
}

/** The x-axis covers the `rangeMs` before the newest sample, even if the samples cover less. */
export function Chart({
  spec,
  samples,
  rangeMs,
}: {
  spec: ChartSpec;
  samples: readonly Sample[];
  rangeMs: number;
}): VNode {
  const { title, lines, format } = spec;
  const frame = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [pointed, setPointed] = useState<number | null>(null);
  // A change to any of these requires a new plot.
  const layout = [useCell(isDark), rangeMs, ...lines.map(({ label }) => label)].join();

  useLayoutEffect(() => {
    const element = frame.current as HTMLDivElement;
    const created = new uPlot(
      optionsOf(spec, rangeMs, element, setPointed),
      [[], ...lines.map(() => [])],
      element,
    );
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: HEIGHT }),
    );
    observer.observe(element);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [layout]);
  useLayoutEffect(() => {
    plot.current?.setData([
      samples.map(({ atMs }) => atMs / 1000),
      ...lines.map(({ value }) => samples.map(value)),
    ]);
  }, [layout, samples]);

  const shown = samples.at(pointed ?? -1);
  return (
    <section class="card chart">
      <header>
        <h2>
          {title} {pointed !== null && shown && <small class="muted">{time(shown.atMs)}</small>}
        </h2>
      </header>
      <div ref={frame} role="img" aria-label={`${title} chart`} />
      <ul class="legend">
        {lines.map(({ label, value, color, isDashed }) => (
          <li key={label}>
            <i style={isDashed ? { border: `2px dotted ${color}` } : { background: color }} />
            {label} <b>{format(shown && value(shown))}</b>
          </li>
        ))}
      </ul>
    </section>
  );
}

function optionsOf(
  { lines, format, max, isBytes }: ChartSpec,
  rangeMs: number,
  element: HTMLElement,
  onPoint: (index: number | null) => void,
): uPlot.Options {
  const { color, fontFamily } = getComputedStyle(element);
  const axis = { stroke: color, font: `11px ${fontFamily}`, ticks: { show: false } };
  const fade = (top: string) => (plot: uPlot) => {
    const gradient = plot.ctx.createLinearGradient(0, 0, 0, plot.ctx.canvas.height);
    gradient.addColorStop(0, `${top}48`);
    gradient.addColorStop(1, `${top}00`);
    return gradient;
  };
  return {
    width: element.clientWidth,
    height: HEIGHT,
    padding: [10, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: {
      x: { range: (_, _first, last) => [last - rangeMs / 1000, last] },
      y: { range: (_, _least, most) => [0, max ?? (most * 1.12 || 1)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 70,
        grid: { show: false },
        values: (_, ticks) => ticks.map((seconds) => time(seconds * 1000).slice(-8)),
      },
      {
        ...axis,
        size: 62,
        space: 32,
        grid: { stroke: '#8888a022', width: 1 },
        values: (_, ticks) => ticks.map(format),
        ...(isBytes && { incrs: Array.from({ length: 52 }, (_, power) => 2 ** power) }),
      },
    ],
    series: [
      {},
      ...lines.map(({ color: stroke, isFilled, isDashed }) => ({
        stroke,
        width: 1.75,
        points: { show: false },
        ...(isDashed && { dash: [6, 4] }),
        ...(isFilled && { fill: fade(stroke) }),
      })),
    ],
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)] },
  };
}
