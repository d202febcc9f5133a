/** Counts the keys that a command copies, and records skipped keys and anything else that may be missing. */
import type { KeyState } from '../../client/index.js';
import { fieldOf, jsonLineOf, lineOf } from '../bytes-text.js';
import { count } from '../text.js';

/** A key as read from a source. If the entry has a `type` but no value, the key exists but can't be copied. */
export interface SourceEntry extends KeyState {
  /** The type name that Redis' TYPE returns. */
  readonly type?: string;
  /**
   * Why the key can't be copied. If this is unset in an entry that has a `type` but no value, the type is unsupported.
   * If the key is a collection that arrives in pieces, the pieces received so far must be discarded.
   */
  readonly problem?: string;
}

const EXAMPLES_MAX = 3;
/** This many skipped keys are remembered, so that a key that changes repeatedly is counted only once. */
const REMEMBERED_MAX = 100_000;
const KEY_BYTES_SHOWN_MAX = 60;
const ID_KEY_BYTES_MAX = 1024;

export type KeyName = Pick<KeyState, 'database' | 'key'>;

/** An id for use as a map key. Null if the key is too long to keep in a map. */
export function keyIdOf({ database, key }: KeyName): string | null {
  if (key.length > ID_KEY_BYTES_MAX) return null;
  return `${database} ${Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1')}`;
}

export function keyOfId(id: string): KeyName {
  const blank = id.indexOf(' ');
  return { database: Number(id.slice(0, blank)), key: Buffer.from(id.slice(blank + 1), 'latin1') };
}

interface Skipped {
  /** The keys' type, or what is wrong with them. */
  readonly reason: string;
  /** True if the type is supported, but the keys were rejected for another reason. */
  readonly rejected: boolean;
  keys: number;
  readonly examples: string[];
}

/** A copy is complete if `skipped` and `warnings` are empty. */
export interface CopySummary {
  readonly keys: number;
  readonly bytes: number;
  readonly deleted: number;
  readonly expired: number;
  readonly skipped: readonly Skipped[];
  readonly warnings: readonly string[];
}

export class CopyCounts {
  keys = 0;
  /** The size of the keys and values that were written. */
  bytes = 0;
  deleted = 0;
  expired = 0;
  private readonly skipped = new Map<string, Skipped>();
  private readonly remembered = new Map<string, Skipped>();
  private readonly announced = new Set<string>();
  private readonly warnings = new Map<string, string>();

  /**
   * `onSkipped` receives a JSON line for each skipped key. `onNewReason` receives a message the first time each reason
   * occurs.
   */
  constructor(
    private readonly onSkipped: (line: string) => void = () => undefined,
    private readonly onNewReason: (sentence: string) => void = () => undefined,
  ) {}

  /** Whether no key was skipped and there are no warnings. */
  get isComplete(): boolean {
    return this.skipped.size === 0 && this.warnings.size === 0;
  }

  /**
   * Records a warning that the copy may be missing data, or clears it if `text` is null. Each topic has at most one
   * warning.
   */
  setWarning(topic: string, text: string | null): void {
    if (text !== null && !this.warnings.has(topic)) this.onNewReason(text);
    if (text === null) this.warnings.delete(topic);
    else this.warnings.set(topic, text);
  }

  /** The skipped keys that are remembered. */
  skippedKeys(): KeyName[] {
    return [...this.remembered.keys()].map(keyOfId);
  }

  /** Called when the source has deleted a skipped key, or the key has been copied after all. */
  unskip(name: KeyName): void {
    const id = this.remembered.size === 0 ? '' : (keyIdOf(name) ?? '');
    const skipped = this.remembered.get(id);
    if (skipped === undefined) return;
    this.remembered.delete(id);
    const example = skipped.examples.indexOf(shownNameOf(name.key));
    if (example >= 0) skipped.examples.splice(example, 1);
    if (--skipped.keys === 0) this.skipped.delete(skipped.reason);
  }

  add({ key, value, piece }: KeyState): void {
    if (value === null) this.deleted++;
    else if (piece?.isLast === false) this.bytes += value.length;
    else {
      this.keys++;
      this.bytes += key.length + value.length;
    }
  }

  skip({ database, key }: KeyName, reason: string, isRejected: boolean): void {
    const id = keyIdOf({ database, key });
    if (this.remembered.get(id ?? '')?.reason === reason) return;
    this.unskip({ database, key });
    const skipped = this.skipped.get(reason) ?? { reason, rejected: isRejected, keys: 0, examples: [] };
    this.skipped.set(reason, skipped);
    if (id !== null && this.remembered.size < REMEMBERED_MAX) this.remembered.set(id, skipped);
    const name = shownNameOf(key);
    skipped.keys++;
    if (!this.announced.has(reason)) this.onNewReason(`skipping ${name}, and all keys like it: ${reason}`);
    this.announced.add(reason);
    if (skipped.examples.length < EXAMPLES_MAX) skipped.examples.push(name);
    this.onSkipped(jsonLineOf({ database, ...fieldOf('key', key), reason }));
  }

  summary(): CopySummary {
    const { keys, bytes, deleted, expired } = this;
    return {
      keys,
      bytes,
      deleted,
      expired,
      skipped: [...this.skipped.values()],
      warnings: [...this.warnings.values()],
    };
  }

  /** Describes all skipped keys and warnings in one line. Null if the copy is complete. */
  problemsText(): string | null {
    const skipped = [...this.skipped.values()].map(
      ({ reason, keys, examples }) =>
        `${count(keys, 'key')} skipped (${[reason, ...examples.slice(0, 1)].join(', such as ')})`,
    );
    return this.isComplete ? null : [...this.warnings.values(), ...skipped].join('; ');
  }
}

export function shownNameOf(key: Uint8Array): string {
  return lineOf(key.subarray(0, KEY_BYTES_SHOWN_MAX));
}
