/**
 * Monitors cross-shard transactions in the shards that this node leads (docs/operations/monitoring.md): stuck
 * transactions, transactions that were resolved without the node that started them, and the keys with the most lock
 * conflicts.
 */
import {
  decodeLatin1,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type NodeId,
} from '../../foundation/base/index.js';
import type { Dispatcher } from '../gateway/index.js';
import type { Host } from '../../replication/host/index.js';
import type {
  Clock,
  ConflictUsage,
  ContendedKey,
  EventRecorder,
  TransactionsResponse,
} from '../../foundation/ports/index.js';
import type { ShardTransactions } from '../../shard/kv/index.js';
import type { Replies } from './cluster-stats.js';

const STUCK_MAX = 100;
const CONTENDED_MAX = 20;
/** Conflicts are counted for the current and the previous period. */
const PERIOD_MS = 120_000;
const COUNTED_MAX = 256;
const RECORD_MS = 1000;
/**
 * Matches only prefixes that `quorate place` accepts without quotes, and that contain no terminal control characters.
 */
const PREFIX = /^\w[\w.@/-]{0,46}:/;

export interface TransactionWatchDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'shards'>;
  readonly dispatcher: Pick<Dispatcher, 'transactions'>;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
  readonly events: EventRecorder;
}

type Counted<Row> = Row & { readonly conflicts: number };

/** The conflicts in one period. */
interface Period {
  readonly sinceMs: MonoMs;
  total: number;
  readonly keys: Map<string, ContendedKey>;
  readonly prefixes: Map<string, Counted<{ prefix: string }>>;
}

export class TransactionWatch {
  /** Newest first. */
  private periods: readonly [Period, ...Period[]];
  private recordedAtMs: MonoMs = 0;

  constructor(private readonly deps: TransactionWatchDeps) {
    const { metrics, dispatcher, host, clock } = deps;
    this.periods = [periodFrom(clock.monoMs())];
    const sumOf = (count: (transactions: ShardTransactions) => number) => (): number =>
      [...host.shards()].reduce((sum, { kv }) => sum + count(kv.transactions), 0);
    metrics.gaugeValue(
      'cross_shard_prepared',
      'Prepared parts of cross-shard transactions that hold locks, over all replicas on this node',
      sumOf(({ prepared }) => prepared.size),
    );
    metrics.gaugeValue(
      'cross_shard_commit_records',
      'Commit records of cross-shard transactions that other shards may not have applied yet, over all replicas on this node',
      sumOf(({ commits }) => commits.size),
    );
    metrics.gaugeValue(
      'cross_shard_stuck',
      'Parts of cross-shard transactions whose locks a leader on this node has failed to release',
      () => dispatcher.transactions.stuck().length,
    );
  }

  poll(nowMs: MonoMs): void {
    if (nowMs - this.periods[0].sinceMs >= PERIOD_MS) this.periods = [periodFrom(nowMs), this.periods[0]];
    for (const { group, locks } of this.deps.host.shards()) {
      const sample = locks.conflicts.take();
      if (sample !== null) this.count(group, sample.keys, sample.count);
    }
    if (nowMs - this.recordedAtMs < RECORD_MS) return;
    this.recordedAtMs = nowMs;
    const { nodeId, dispatcher, events } = this.deps;
    const { committed, aborted } = dispatcher.transactions.takeResolved();
    if (committed + aborted === 0) return;
    const text = `node ${nodeId} released the locks of abandoned transactions: ${committed} committed, ${aborted} aborted`;
    events.record('transactions_resolved', text);
  }

  /**
   * This node's own response to the `transactions` call. Key names that the user may not see are hidden later.
   */
  reply(): TransactionsResponse {
    const stuck = this.deps.dispatcher.transactions.stuck().map(({ shard, part, ageMs }) => {
      const { primary, isWholeShard, locks, keyNames: keys } = part;
      return { shard, primary, ageMs: Math.floor(ageMs), isWholeShard, keyCount: locks.length, keys };
    });
    const contended = this.periods.flatMap(({ keys }) => [...keys.values()]);
    const own = {
      stuck,
      stuckTotal: stuck.length,
      conflicts: this.total,
      windowMs: this.windowMs,
      contended,
      silentNodes: [],
    };
    return joinTransactions({ replies: [own], silentNodes: [] });
  }

  usage(): ConflictUsage | undefined {
    const { total, windowMs } = this;
    const prefixes = this.periods.flatMap((period) => [...period.prefixes.values()]);
    return total === 0
      ? undefined
      : { total, windowMs, prefixes: mostConflicts(prefixes, ({ prefix }) => prefix) };
  }

  private get total(): number {
    return this.periods.reduce((sum, { total }) => sum + total, 0);
  }

  private get windowMs(): number {
    return Math.floor(this.deps.clock.monoMs() - Math.min(...this.periods.map(({ sinceMs }) => sinceMs)));
  }

  /** Records `count` conflicts. `keys` is a sample: the keys of the last few of them. */
  private count(shard: GroupId, keys: readonly Uint8Array[], count: number): void {
    const [period] = this.periods;
    const conflicts = count / keys.length;
    period.total += count;
    for (const key of keys) {
      const row = { key, isHidden: false, shard, conflicts };
      addBounded(period.keys, nameOf(row), row);
      const [prefix] = PREFIX.exec(decodeLatin1(key)) ?? [];
      if (prefix !== undefined) addBounded(period.prefixes, prefix, { prefix, conflicts });
    }
  }
}

export function joinTransactions({
  replies,
  silentNodes,
}: Replies<TransactionsResponse>): TransactionsResponse {
  const stuck = replies.flatMap((reply) => reply.stuck).sort((a, b) => b.ageMs - a.ageMs);
  return {
    stuck: stuck.slice(0, STUCK_MAX),
    stuckTotal: replies.reduce((sum, { stuckTotal }) => sum + stuckTotal, 0),
    conflicts: replies.reduce((sum, { conflicts }) => sum + conflicts, 0),
    windowMs: Math.max(...replies.map(({ windowMs }) => windowMs)),
    contended: mostConflicts(
      replies.flatMap(({ contended }) => contended),
      nameOf,
    ),
    silentNodes,
  };
}

/** Sums rows with the same name, and returns them with the most conflicts first. */
export function mostConflicts<Row extends Counted<object>>(
  rows: readonly Row[],
  name: (row: Row) => string,
): Row[] {
  const sums = new Map<string, Row>();
  for (const row of rows) add(sums, name(row), row);
  const most = [...sums.values()].sort((a, b) => b.conflicts - a.conflicts).slice(0, CONTENDED_MAX);
  return most.map((row) => ({ ...row, conflicts: Math.round(row.conflicts) }));
}

function add<Row extends Counted<object>>(rows: Map<string, Row>, name: string, row: Row): void {
  rows.set(name, { ...row, conflicts: row.conflicts + (rows.get(name)?.conflicts ?? 0) });
}

/** When the map is full, drops the half with the fewest conflicts. */
function addBounded<Row extends Counted<object>>(rows: Map<string, Row>, name: string, row: Row): void {
  add(rows, name, row);
  if (rows.size <= COUNTED_MAX) return;
  const fewestFirst = [...rows].sort(([, a], [, b]) => a.conflicts - b.conflicts);
  for (const [rare] of fewestFirst.slice(0, COUNTED_MAX / 2)) rows.delete(rare);
}

function nameOf({ shard, key }: ContendedKey): string {
  return `${shard} ${decodeLatin1(key)}`;
}

function periodFrom(sinceMs: MonoMs): Period {
  return { sinceMs, total: 0, keys: new Map(), prefixes: new Map() };
}
