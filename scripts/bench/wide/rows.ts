/** The rows of the `wide` suite, and their selection. Pure. */
import { UsageError } from '../bench-context.js';
import { whole } from '../results/report.js';
import { INTERFACES, type Case, type Interface, type Prepare } from './case.js';
import { COMMAND_CASES } from './command-cases.js';
import { COORDINATION_CASES } from './coordination-cases.js';
import { COPY_CASES } from './copy-cases.js';
import { SDK_CASES } from './sdk-cases.js';
import { STRING_CASES } from './string-cases.js';

/** The rows of one case and size. They take turns, with each other and with Redis. */
export interface RowGroup {
  readonly callers: number;
  readonly size: number;
  readonly redis: Prepare;
  readonly rows: readonly { readonly name: string; readonly via: Interface; readonly prepare: Prepare }[];
}

const CASES: readonly Case[] = [
  ...STRING_CASES,
  ...COMMAND_CASES,
  ...SDK_CASES,
  ...COORDINATION_CASES,
  ...COPY_CASES,
];

/** Selects the rows whose names match the pattern. `scale` multiplies the sizes. Throws `UsageError` if there are none. */
export function selectGroups(pattern: string, scale: number): RowGroup[] {
  const matcher = parsePattern(pattern);
  const groups = CASES.flatMap(({ name, unit, sizes, callers, redis, quorate }) =>
    sizes.map((usual, i) => {
      const size = Math.ceil(usual * scale);
      const label = unit === '' ? name : `${name}, ${whole(size)} ${unit}`;
      const rows = INTERFACES.flatMap((via) => {
        const row = { name: `${via} ${label}`, via, prepare: quorate[via] as Prepare };
        return via in quorate && matcher.test(row.name) ? [row] : [];
      });
      return { callers: callers[i] ?? (callers.at(-1) as number), size, redis, rows };
    }),
  ).filter(({ rows }) => rows.length > 0);
  if (groups.length === 0) throw new UsageError(`--only: no row matches "${pattern}"; --list shows the rows`);
  return groups;
}

function parsePattern(pattern: string): RegExp {
  try {
    return new RegExp(pattern, 'i');
  } catch (error) {
    throw new UsageError(`--only: ${(error as Error).message}`);
  }
}
