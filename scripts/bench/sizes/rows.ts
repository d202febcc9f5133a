/** The rows of the `sizes` suite, and how `--only` selects them in that suite and in `guard`. Pure. */
import { UsageError } from '../bench-context.js';
import { SIZE_NAMES, type SizeName } from '../load/value-sizes.js';

export const SETUPS = ['single', 'cluster'] as const;
export type Setup = (typeof SETUPS)[number];
export const INTERFACES = ['resp', 'sdk', 'http', 'proxy'] as const;
export type Interface = (typeof INTERFACES)[number];
export const LOADS = ['reads', 'writes'] as const;

export interface SizeRow {
  /** `sizes.SETUP.INTERFACE.LOAD.SIZE` */
  readonly id: string;
  readonly setup: Setup | 'redis';
  readonly via: Interface;
  readonly load: (typeof LOADS)[number];
  readonly size: SizeName;
}

const SUITE = 'sizes';
const KINDS: readonly (readonly string[])[] = [SETUPS, INTERFACES, LOADS, SIZE_NAMES];

function rowOf(setup: SizeRow['setup'], via: Interface, load: SizeRow['load'], size: SizeName): SizeRow {
  return { id: [SUITE, setup, via, load, size].join('.'), setup, via, load, size };
}

/** Quorate's rows. */
export const SIZE_ROWS: readonly SizeRow[] = LOADS.flatMap((load) =>
  SIZE_NAMES.flatMap((size) =>
    SETUPS.flatMap((setup) => INTERFACES.map((via) => rowOf(setup, via, load, size))),
  ),
);

/** Selects the rows that `guard` and `--quick` measure by default. */
export const MAIN_WORDS: readonly string[] = ['single', 'resp', 'sdk', '200kb', 'mixed'];

/** The row that does the same work on Redis. */
export function redisRowOf({ load, size }: SizeRow): SizeRow {
  return rowOf('redis', 'resp', load, size);
}

/**
 * Each word names a setup, an interface, a load, a size or a whole row. Words of the same kind are combined with OR, and
 * different kinds with AND. With no words, all rows are selected. Throws `UsageError` for an unknown word.
 */
export function selectSizeRows(words: readonly string[]): SizeRow[] {
  const parts = words.filter((word) => !SIZE_ROWS.some(({ id }) => id === word));
  const known = KINDS.flat();
  const unknown = parts.find((part) => !known.includes(part));
  if (unknown !== undefined)
    throw new UsageError(`--only: "${unknown}" is neither a row of sizes nor one of ${known.join(', ')}`);
  const asked = KINDS.map((kind) => kind.filter((word) => parts.includes(word)));
  const matches = ({ setup, via, load, size }: SizeRow): boolean =>
    [setup, via, load, size].every((word, i) => asked[i]?.length === 0 || asked[i]?.includes(word));
  const hasOnlyIds = words.length > 0 && parts.length === 0;
  return SIZE_ROWS.filter((row) => words.includes(row.id) || (!hasOnlyIds && matches(row)));
}

/**
 * Takes this suite's words out of `guard --only`. They have a prefix there, because the compare suite has `sdk`, `reads`
 * and `writes` too. `sizes` alone selects the main rows, and `sizes.http.2mb` the rows that have both words.
 */
export function splitGuardWords(words: readonly string[]): { sizeRows: SizeRow[]; otherWords: string[] } {
  const isOurs = (word: string): boolean => word.split('.')[0] === SUITE;
  const selected = words
    .filter(isOurs)
    .flatMap((word) => selectSizeRows(word === SUITE ? MAIN_WORDS : word.split('.').slice(1)));
  return {
    sizeRows: SIZE_ROWS.filter((row) => selected.includes(row)),
    otherWords: words.filter((word) => !isOurs(word)),
  };
}
