/** A chart of the cluster's samples over time, drawn by uPlot. Its legend has the values under the pointer, or else the newest. */
import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';

import { useCell } from '../data/cell.js';
import { duration, time } from '../data/format.js';
import type { Load, Rates } from '../data/live.js';
import { isDark } from '../data/theme.js';

const HEIGHT = 170;
const SPAN_SECONDS_MIN = 60;

export interface ChartLook {
  readonly title: string;
  readonly lines: readonly {
    readonly label: string;
    readonly field: keyof Rates;
    readonly color: string;
    readonly isFilled?: boolean;
  }[];
  readonly format: (value: number | null | undefined) => string;
  /** The top of the axis, if it is fixed. */
  readonly max?: number;
  /** The axis has steps that are powers of two. */
  readonly isBytes?: boolean;
}

/** `look` must stay the same object. */
export function Chart({ look, samples }: { look: ChartLook; samples: Load['samples'] }): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [pointed, setPointed] = useState<number | null>(null);
  const dark = useCell(isDark);

  useLayoutEffect(() => {
    const element = frame.current as HTMLDivElement;
    const made = new uPlot(optionsOf(look, element, setPointed), [[], ...look.lines.map(() => [])], element);
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [look, dark]);
  useLayoutEffect(() => {
    plot.current?.setData([
      samples.map(({ atMs }) => atMs / 1000),
      ...look.lines.map(({ field }) => samples.map((sample) => sample[field])),
    ]);
  }, [look, dark, samples]);

  const shown = samples.at(pointed ?? -1);
  return (
    <section class="card chart">
      <header>
        <h2>
          {look.title} {pointed !== null && shown && <small class="muted">{time(shown.atMs)}</small>}
        </h2>
        <ul class="legend">
          {look.lines.map(({ label, field, color }) => (
            <li key={label}>
              <i style={{ background: color }} />
              {label} <b>{look.format(shown?.[field])}</b>
            </li>
          ))}
        </ul>
      </header>
      <div
        ref={frame}
        role="img"
        aria-label={`${look.title}, over ${duration((samples.at(-1)?.atMs ?? 0) - (samples[0]?.atMs ?? 0))}`}
      />
    </section>
  );
}

function optionsOf(
  { lines, format, max, isBytes }: ChartLook,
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
      x: { range: (_, first, last) => [Math.min(first, last - SPAN_SECONDS_MIN), last] },
      y: { range: (_, _least, most) => [0, max ?? (most * 1.12 || 1)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        space: 90,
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
      ...lines.map(({ color: stroke, isFilled }) => ({
        stroke,
        width: 1.75,
        points: { show: false },
        ...(isFilled && { fill: fade(stroke) }),
      })),
    ],
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)] },
  };
}
