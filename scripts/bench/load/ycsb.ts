/**
 * Generates the operations and keys of the Yahoo! Cloud Serving Benchmark's core workloads (Cooper et al., 2010). Pure.
 * Here a record is one value, and a scan reads consecutively numbered keys, because a cache doesn't order its keys.
 */
import { Random, zipfPicker } from './random.js';

export type OperationKind = 'read' | 'update' | 'insert' | 'scan' | 'readModifyWrite';

export interface Operation {
  readonly kind: OperationKind;
  /** The key's number. For a scan, this is the first key. */
  readonly key: number;
  readonly count: number;
}

interface Workload {
  readonly usual: OperationKind;
  readonly other: OperationKind;
  readonly otherPercent: number;
  readonly keys: 'zipfian' | 'latest' | 'uniform';
}

/** YCSB's six workloads, plus the usual `writes` and `reads` loads for systems that no other generator supports. */
export const WORKLOADS = {
  'ycsb-a': { usual: 'read', other: 'update', otherPercent: 50, keys: 'zipfian' },
  'ycsb-b': { usual: 'read', other: 'update', otherPercent: 5, keys: 'zipfian' },
  'ycsb-c': { usual: 'read', other: 'read', otherPercent: 0, keys: 'zipfian' },
  'ycsb-d': { usual: 'read', other: 'insert', otherPercent: 5, keys: 'latest' },
  'ycsb-e': { usual: 'scan', other: 'insert', otherPercent: 5, keys: 'zipfian' },
  'ycsb-f': { usual: 'read', other: 'readModifyWrite', otherPercent: 50, keys: 'zipfian' },
  writes: { usual: 'update', other: 'update', otherPercent: 0, keys: 'uniform' },
  reads: { usual: 'read', other: 'read', otherPercent: 0, keys: 'uniform' },
} as const satisfies Record<string, Workload>;
export type WorkloadName = keyof typeof WORKLOADS;

export const YCSB_LOADS = ['ycsb-a', 'ycsb-b', 'ycsb-c', 'ycsb-d', 'ycsb-e', 'ycsb-f'] as const;

export type YcsbLoad = (typeof YCSB_LOADS)[number];

/** The workloads that only read and overwrite single keys, which any client can do. */
export type ApplicationWorkload = 'ycsb-a' | 'ycsb-b' | 'ycsb-c';

export function isYcsb(load: string): load is YcsbLoad {
  return load.startsWith('ycsb-');
}

/** YCSB's constants. */
const SKEW = 0.99;
const SCAN_KEYS_MAX = 100;
/** A prime that scatters the popular keys across the key space. */
const SCATTER = 15_485_863;

export class OperationSource {
  private readonly workload: Workload;
  private readonly random = new Random(1);
  /** Returns a popularity rank, where 0 is the most frequent. */
  private readonly nextRank: () => number;
  private nextInsert: number;
  /**
   * The inserted keys, in order of acknowledgment. A new key is read only once it is listed here, so no read misses.
   */
  private readonly inserted: number[] = [];

  /** The keys from 0 to `keys` - 1 exist. */
  constructor(
    name: WorkloadName,
    private readonly keys: number,
  ) {
    this.workload = WORKLOADS[name];
    this.nextRank = zipfPicker(
      Uint32Array.from({ length: keys }, (_, i) => i),
      SKEW,
      2,
    );
    this.nextInsert = keys;
  }

  next(): Operation {
    const { usual, other, otherPercent } = this.workload;
    const kind = this.random.below(100) < otherPercent ? other : usual;
    if (kind === 'insert') return { kind, key: this.nextInsert++, count: 1 };
    const key = this.nextKey();
    const count = kind === 'scan' ? Math.min(1 + this.random.below(SCAN_KEYS_MAX), this.keys - key) : 1;
    return { kind, key, count };
  }

  onInserted(key: number): void {
    this.inserted.push(key);
  }

  private nextKey(): number {
    const { keys, inserted, random, workload } = this;
    if (workload.keys === 'uniform') return random.below(keys);
    const rank = this.nextRank();
    if (workload.keys === 'zipfian') return (rank * SCATTER) % keys;
    return inserted[inserted.length - 1 - rank] ?? keys - 1 - (rank - inserted.length);
  }
}
