/** Counts the keys that a command copies, and names those that it leaves out. */
import type { KeyState } from '../../../client/index.js';
import { fieldOf, jsonLineOf, lineOf } from '../../output/bytes-text.js';
import { alignColumns, bytesText, count, indent } from '../../output/text.js';

/** A key as a source has it. One that is no string has no value here. */
export interface SourceEntry extends KeyState {
  /** As Redis' TYPE names it; default: a string. A `string` without a value was too large to be read. */
  readonly type?: string;
}

const EXAMPLES_MAX = 3;
/** So many skipped keys are remembered, so that one that changes again and again is counted once. */
const REMEMBERED_MAX = 100_000;
const KEY_BYTES_SHOWN_MAX = 60;

interface Skipped {
  /** The type of the keys, or what is wrong with them. */
  readonly reason: string;
  /** They are strings, so the user will miss them. */
  readonly isRejected: boolean;
  keys: number;
  readonly examples: string[];
}

export class Tally {
  keys = 0;
  /** The size of the keys and values that were written. */
  bytes = 0;
  deleted = 0;
  expired = 0;
  private readonly skipped = new Map<string, Skipped>();
  private readonly remembered = new Set<string>();

  /** `onSkipped` gets a line of JSON for each key that is left out, and `onNewReason` a sentence for the first of each kind. */
  constructor(
    private readonly onSkipped: (line: string) => void = () => undefined,
    private readonly onNewReason: (sentence: string) => void = () => undefined,
  ) {}

  get hasRejected(): boolean {
    return [...this.skipped.values()].some(({ isRejected }) => isRejected);
  }

  add({ key, value }: KeyState): void {
    if (value === null) this.deleted++;
    else {
      this.keys++;
      this.bytes += key.length + value.length;
    }
  }

  skip({ database, key }: KeyState, reason: string, isRejected: boolean): void {
    const id = `${database} ${Buffer.from(key.subarray(0, 256)).toString('latin1')} ${key.length}`;
    if (key.length <= 256 && this.remembered.has(id)) return;
    if (this.remembered.size < REMEMBERED_MAX) this.remembered.add(id);
    const skipped = this.skipped.get(reason) ?? { reason, isRejected, keys: 0, examples: [] };
    this.skipped.set(reason, skipped);
    const name = lineOf(key.subarray(0, KEY_BYTES_SHOWN_MAX));
    if (skipped.keys++ === 0) this.onNewReason(`skipping ${name}, and all keys like it: ${reason}`);
    if (skipped.examples.length < EXAMPLES_MAX) skipped.examples.push(name);
    this.onSkipped(jsonLineOf({ database, ...fieldOf('key', key), reason }));
  }

  /** For `--json`. */
  data(): object {
    const { keys, bytes, deleted, expired } = this;
    return { keys, bytes, deleted, expired, skipped: [...this.skipped.values()] };
  }

  /** `12 keys (3.0 KiB)`. */
  sizeText(): string {
    return `${count(this.keys, 'key')} (${bytesText(this.bytes)})`;
  }

  /** What was left out; no lines if nothing was. */
  skippedLines(): string[] {
    const rows = [...this.skipped.values()].map(({ reason, keys, examples }) => [
      count(keys, 'key'),
      reason,
      `${examples.join(', ')}${keys > examples.length ? ', …' : ''}`,
    ]);
    return [
      ...(this.expired === 0 ? [] : [`${count(this.expired, 'key')} had expired`]),
      ...(rows.length === 0 ? [] : ['! skipped:', ...indent(alignColumns(rows))]),
    ];
  }
}
