/**
 * A heat map of load by slot and time. A bright row is a slot range that is always busy, and a bright column is a load
 * spike.
 */
import type { VNode } from 'preact';
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';

import type { ResponseOf } from '../data/api.js';
import { useCell } from '../data/cell.js';
import { compact, time } from '../data/format.js';
import { useCluster, useFollowed } from '../data/live.js';
import { goTo } from '../data/place.js';
import { isDark } from '../data/theme.js';
import { Card, Choice, Empty, Loaded } from '../parts/basics.js';

const SLOTS = 16_384;
const SPANS_MS = { '2 min': 120_000, '15 min': 900_000, '1 h': 3_600_000 };
const KINDS = ['All', 'Reads', 'Writes'] as const;
/** Color stops, from no load to the highest load. */
const RAMPS = {
  light: ['#f4f4fa', '#c9c6f5', '#8b7fe8', '#c2479b', '#e5482d'],
  dark: ['#16161f', '#33307a', '#8146b8', '#ec6a6a', '#ffe08a'],
};

type SlotLoad = ResponseOf<'slotLoad'>;
type Kind = (typeof KINDS)[number];

export function HeatPage(): VNode {
  const [span, setSpan] = useState<keyof typeof SPANS_MS>('2 min');
  const [kind, setKind] = useState<Kind>('All');
  const sinceMs = useMemo(() => Date.now() - 2 * SPANS_MS[span], [span]);
  const load = useFollowed<SlotLoad>(`slot-load?sinceMs=${sinceMs}`);
  return (
    <Card
      title="Load by slot and time"
      hint="A row that stands out contains a hot key or hash tag. Click the row to open its shard."
      actions={
        <>
          <Choice label="Operation type" options={KINDS} value={kind} onChange={setKind} />
          <Choice
            label="Time range"
            options={Object.keys(SPANS_MS) as (keyof typeof SPANS_MS)[]}
            value={span}
            onChange={setSpan}
          />
        </>
      }
    >
      <Loaded from={load}>
        {(data) =>
          data.steps.length > 0 ? (
            <HeatMap load={data} kind={kind} spanMs={SPANS_MS[span]} />
          ) : (
            <Empty>
              {data.isSampling
                ? 'No keys were used in this time range.'
                : 'The setting keys.sampling is off.'}
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

function HeatMap({ load, kind, spanMs }: { load: SlotLoad; kind: Kind; spanMs: number }): VNode {
  const { stepMs, slotsPerRange } = load;
  const [columns, rows] = [spanMs / stepMs, SLOTS / slotsPerRange];
  const { startMs, rates, highest } = useMemo(() => gridOf(load, kind, columns), [load, kind, columns]);
  const ramp = RAMPS[useCell(isDark) ? 'dark' : 'light'];
  const canvas = useRef<HTMLCanvasElement>(null);
  const [pointed, setPointed] = useState<{ column: number; row: number } | null>(null);
  const { data: cluster } = useCluster();

  useLayoutEffect(() => {
    const context = canvas.current?.getContext('2d');
    if (!context) return;
    const image = context.createImageData(columns, rows);
    // The square root spreads out low rates. Otherwise, next to a single hot key, all low rates would get the same
    // color.
    for (let at = 0; at < columns * rows; at++)
      image.data.set(
        colorAt(ramp, Math.sqrt((rates[at % columns]?.[Math.floor(at / columns)] ?? 0) / highest)),
        at * 4,
      );
    context.putImageData(image, 0, 0);
  }, [rates, ramp]);

  const point = ({ offsetX, offsetY }: MouseEvent): void => {
    const { clientWidth = 1, clientHeight = 1 } = canvas.current ?? {};
    const cell = (share: number, cells: number): number =>
      Math.max(0, Math.min(cells - 1, Math.floor(share * cells)));
    setPointed({ column: cell(offsetX / clientWidth, columns), row: cell(offsetY / clientHeight, rows) });
  };
  const column = pointed?.column ?? rates.findIndex((ofStep) => ofStep.includes(highest));
  const row = pointed?.row ?? rates[column]?.indexOf(highest) ?? 0;
  const slot = row * slotsPerRange;
  const shard = cluster?.shards.find(
    ({ id, firstSlot, lastSlot }) => id !== 0 && firstSlot <= slot && slot <= lastSlot,
  );
  const quarters = [0, 1, 2, 3, 4].map((quarter) => quarter / 4);
  return (
    <>
      <div class="heat">
        <div class="rows">
          {quarters.map((share) => (
            <small key={share}>{Math.min(SLOTS - 1, share * SLOTS)}</small>
          ))}
        </div>
        <canvas
          ref={canvas}
          width={columns}
          height={rows}
          role="img"
          aria-label="Load by slot and time"
          onMouseMove={point}
          onMouseLeave={() => setPointed(null)}
          onClick={() => shard && goTo('shards', { shard: String(shard.id) })}
        />
        <div class="times">
          {quarters.map((share) => (
            <small key={share}>{time(startMs + share * spanMs).slice(-8)}</small>
          ))}
        </div>
      </div>
      <div class="spread">
        <span>
          {column >= 0 && (
            <>
              {pointed ? 'Slots' : 'Busiest: slots'} {slot} to {slot + slotsPerRange - 1}
              {shard && `, in shard ${shard.id}`}, at {time(startMs + column * stepMs)}:{' '}
              <b>{compact(rates[column]?.[row] ?? 0)} keys per second</b>
            </>
          )}
        </span>
        <small class="ramp muted">
          0 <i style={{ background: `linear-gradient(to right, ${ramp.join()})` }} /> {compact(highest)} per
          second
        </small>
      </div>
    </>
  );
}

/**
 * Computes keys per second for each time step and slot range. The newest step is incomplete, so it is divided by its
 * elapsed time.
 */
function gridOf(
  { steps, stepMs }: SlotLoad,
  kind: Kind,
  columns: number,
): { startMs: number; rates: number[][]; highest: number } {
  const nowMs = Math.max(Date.now(), steps.at(-1)?.atMs ?? 0);
  const startMs = nowMs - (nowMs % stepMs) - (columns - 1) * stepMs;
  const rates = Array.from({ length: columns }, (): number[] => []);
  for (const { atMs, reads, writes } of steps.filter((step) => step.atMs >= startMs)) {
    const seconds = Math.max(stepMs / 4, Math.min(stepMs, nowMs - atMs)) / 1000;
    rates[(atMs - startMs) / stepMs] = reads.map(
      (read, i) => ((kind === 'Writes' ? 0 : read) + (kind === 'Reads' ? 0 : (writes[i] ?? 0))) / seconds,
    );
  }
  return { startMs, rates, highest: Math.max(0.1, ...rates.map((ofStep) => Math.max(...ofStep))) };
}

/** Returns the RGBA color at position `share` (0 to 1) of the ramp. */
function colorAt(ramp: readonly string[], share: number): number[] {
  const place = share * (ramp.length - 1);
  const channel = (stop: number, at: number): number => parseInt(ramp[stop]?.slice(at, at + 2) ?? '0', 16);
  const mixed = [1, 3, 5].map(
    (at) => channel(Math.floor(place), at) * (1 - (place % 1)) + channel(Math.ceil(place), at) * (place % 1),
  );
  return [...mixed, 255];
}
