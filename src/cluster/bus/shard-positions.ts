/**
 * How far this node has followed a numbered stream of each shard, such as its messages or its key changes. The numbers
 * are the same on all replicas, so a gap shows in them whichever leader sends the stream.
 */
import { historyOfTerm, type GroupId, type Term } from '../../foundation/base/index.js';
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../foundation/topology/index.js';

/** How long new subscribers wait for the leaders to tell where their shards are. That is enough for an election. */
const START_MS_MAX = 4_000;

export class ShardPositions {
  private readonly numbers = new Map<GroupId, number>();
  private readonly histories = new Map<GroupId, number>();
  /** A shard with a higher ID was created after `begin`, so it is followed from its start. */
  private lastOldShard = Infinity;
  private isStartOver = false;
  private cancelStart: CancelTimer | null = null;

  constructor(
    private readonly directory: Pick<ClusterDirectory, 'map'>,
    private readonly timers: Timers,
  ) {}

  /** Whether every shard has a position, or the wait for them is over. A position that comes later may hide a gap. */
  get hasStarted(): boolean {
    this.isStartOver ||= this.directory.map().allShards.every(({ id }) => this.of(id) !== undefined);
    return this.isStartOver;
  }

  /** Starts to follow the shards, unless this node already does. */
  begin(): void {
    if (this.cancelStart !== null) return;
    const { allShards } = this.directory.map();
    this.lastOldShard = allShards.length === 0 ? Infinity : Math.max(...allShards.map(({ id }) => id));
    this.isStartOver = false;
    this.cancelStart = this.timers.after(START_MS_MAX, () => (this.isStartOver = true));
  }

  end(): void {
    this.cancelStart?.();
    this.cancelStart = null;
    this.numbers.clear();
    this.histories.clear();
  }

  /** The last number that this node has handled or missed. It is undefined until a leader has told its position. */
  of(shard: GroupId): number | undefined {
    return this.numbers.get(shard) ?? (shard > this.lastOldShard ? 0 : undefined);
  }

  set(shard: GroupId, number: number): void {
    this.numbers.set(shard, number);
  }

  /**
   * Takes a leader's position. If this node can't continue from its own, it continues from that one, and the result says
   * whether subscribers may have missed something. That is so if the shard has lost writes, or its first position is late.
   */
  onAnnounced(shard: GroupId, term: Term, newest: number): 'continues' | 'begins' | 'missed' {
    const history = historyOfTerm(term);
    const known = this.histories.get(shard) ?? history;
    const isFirst = this.of(shard) === undefined;
    this.histories.set(shard, Math.max(known, history));
    if (!isFirst && history <= known) return 'continues';
    this.set(shard, newest);
    return isFirst && (newest === 0 || !this.isStartOver) ? 'begins' : 'missed';
  }
}
