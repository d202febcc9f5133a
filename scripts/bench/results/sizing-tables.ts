/** Formats the results of the `sizing` suite as Markdown, for docs/operations/sizing.md and the terminal. Pure. */
import { table } from '../../docs/table.js';
import { SHAPES } from '../sizing/shapes.js';
import { whole } from './report.js';
import type { Figures } from './targets.js';

export const ROUND_TRIPS_MS = [0, 2, 10, 30, 70];

const HISTORY_STEPS = {
  empty: 'Start',
  large: 'Fill 80% with values of 20 KB',
  deleted: 'Delete nine in ten, and wait 20 s',
  small: 'Fill another 70% with values of 4 KB',
  flushed: '`FLUSHALL`, and wait 20 s',
};

const IDLE_SYSTEMS = {
  single: 'A single node',
  cluster: "The clients' node in a cluster of three, with 16 shards",
  proxy: '`quorate proxy`',
  redis: 'Redis',
};

/** Each part's table. `of` returns a figure, and throws if it wasn't measured. */
const TABLES = {
  shapes: (of) =>
    table(
      ['Bytes per element', 'Counted', 'Resident', 'Resident in Redis', 'Ratio'],
      Object.entries(SHAPES).map(([name, { label }]) => {
        const [ours, theirs] = [of(`quorate.${name}.resident`), of(`redis.${name}.resident`)];
        const bytes = [of(`quorate.${name}.counted`), ours, theirs].map((value) => value.toFixed(1));
        return [label, ...bytes, (ours / theirs).toFixed(1)];
      }),
    ),
  history: (of) =>
    table(
      [
        `MiB, with a \`memory.max\` of ${whole(of('quorate.max'))}`,
        'Counted',
        'Resident',
        'Resident in Redis',
        'Disk',
      ],
      [
        ...Object.entries(HISTORY_STEPS).map(([step, label]) => [
          label,
          ...[
            `quorate.${step}.counted`,
            `quorate.${step}.resident`,
            `redis.${step}.resident`,
            `quorate.${step}.disk`,
          ].map((name) => whole(of(name))),
        ]),
        ['The most at any time', '', whole(of('quorate.peak')), whole(of('redis.peak')), ''],
      ],
    ),
  disk: (of) =>
    table(
      [`${whole(of('data'))} MiB of random data, written four times`, 'Disk space'],
      [
        ['The empty node', `${whole(of('empty'))} MiB`],
        ['In addition, at most', `${of('peak').toFixed(1)} bytes per byte of data`],
        ['In addition, at the end', `${of('last').toFixed(1)} bytes per byte of data`],
      ],
    ),
  restart: (of) =>
    table(
      [`Restart with ${whole(of('quorate.keys'))} small keys`, 'CPU seconds'],
      [
        ['Quorate', of('quorate.seconds').toFixed(1)],
        ['Redis, from an RDB file', of('redis.seconds').toFixed(1)],
      ],
    ),
  expiry: (of) =>
    table(
      [`${whole(of('keys'))} small keys that expire at once`, 'CPU seconds'],
      [
        ['Writing them, 500 per command', of('writing').toFixed(1)],
        ['Removing them', of('expiring').toFixed(1)],
      ],
    ),
  idle: (of) =>
    table(
      [
        'Share of one core',
        'No clients',
        ...['idle', 'blocked'].map((state) => `${whole(of('connections'))} ${state} clients`),
      ],
      Object.entries(IDLE_SYSTEMS).map(([system, label]) => [
        label,
        ...['none', 'idle', 'blocked'].map((state) => `${of(`${system}.${state}`).toFixed(1)}%`),
      ]),
    ),
  distance: (of) =>
    table(
      [
        'Added round-trip time',
        'Write at the leader',
        'Read at the leader',
        'Write at a follower',
        'Read at a follower',
      ],
      ROUND_TRIPS_MS.map((ms) => [
        `${ms} ms`,
        ...['leader.write', 'leader.read', 'follower.write', 'follower.read'].map(
          (name) => `${of(`${ms}.${name}`).toFixed(1)} ms`,
        ),
      ]),
    ),
} satisfies Record<string, (of: (name: string) => number) => string>;

export type SizingPart = keyof typeof TABLES;
export const SIZING_PARTS = Object.keys(TABLES) as SizingPart[];

export function sizingTable(part: SizingPart, figures: Figures): string {
  return TABLES[part]((name) => {
    const value = figures[name];
    if (value === undefined) throw new Error(`the part ${part} has no figure ${name}`);
    return value;
  });
}
