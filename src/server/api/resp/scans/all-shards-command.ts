/**
 * Runs DBSIZE, and a Redis Cluster client's FLUSHALL and FLUSHDB, by having each shard run the command on all of its keys.
 *
 * Each shard's query goes through the gateway, which routes commands to shard leaders. A query runs only if the shard
 * has exactly the keys that this node's shard map assigns to it. If keys have moved, the gateway gets a newer map and
 * returns STALE_MAP (docs/design/moving-keys.md#rerouting). The remaining slots are then sent to their new shards in
 * another round. One of those shards may also have keys that an earlier round covered, and the command would run on
 * those keys twice. What happens then depends on the command. DBSIZE starts over. FLUSHALL and FLUSHDB run again in
 * that shard.
 */
import {
  areSameSlots,
  ByteWriter,
  copyBytes,
  ERROR_REASONS,
  slotCountOf,
  type ByteReader,
  type KeyPlacements,
  type Slot,
  type SlotRange,
} from '../../../../foundation/base/index.js';
import { joinResults, problemOf, type CommandGateway } from '../../../gateway/port.js';
import {
  beginCall,
  putFailed,
  Tag,
  type Outcome,
  type RespVersion,
  type ResultEncoder,
} from '../../../../shard/protocol/index.js';
import { commandNamed, type Command, type Join } from '../../../../shard/kv/index.js';
import type { QueryingCommand } from './multi-shard-command.js';

/** The maximum number of rounds of queries. There is more than one round only if keys move between shards. */
const ROUNDS_MAX = 16;
const OK = Uint8Array.of(Tag.ok);
const DBSIZE = commandNamed('dbsize');

export class AllShardsCommand implements QueryingCommand {
  sequence = -1;
  database = 0;
  readonly keptBytes = 0;
  readonly cursorCount: number;
  private activeCursors: number;
  private rounds = 1;
  /**
   * The slot ranges of the shards that this round hasn't queried yet, in reverse order.
   */
  private unasked: SlotRange[];
  /** The placements in effect when `unasked` was computed. A placement pins a key prefix or database to one shard. */
  private placements: KeyPlacements;
  /**
   * The range that each cursor is querying, or null if its response should be ignored. A cursor is a series of queries,
   * sent one at a time. The first round has one cursor per shard.
   */
  private readonly asked: (SlotRange | null)[] = [];
  /** The ranges left for the next round. */
  private left: SlotRange[] = [];
  private results: Uint8Array[] = [];

  constructor(
    private readonly gateway: CommandGateway,
    private readonly command: Command,
    private readonly request: Uint8Array,
    shards: readonly SlotRange[],
    /** Returns the shards to start over with. See `ClientKeyspace.shardsOf`. */
    private readonly findShards: () => readonly SlotRange[] | string,
  ) {
    this.cursorCount = this.activeCursors = shards.length;
    this.unasked = [...shards].reverse();
    this.placements = gateway.placements;
  }

  get isComplete(): boolean {
    return this.activeCursors === 0;
  }

  inOneStep(): this {
    return this;
  }

  encodeQuery(cursor: number, w: ByteWriter): Slot {
    const range = this.unasked.pop() as SlotRange;
    // A later round is planned before its queries are sent, so the map may have changed in between.
    const isCurrent =
      this.rounds === 1 ||
      (this.hasSamePlacements && this.gateway.shards().some((shard) => areSameSlots(shard, range)));
    this.asked[cursor] = isCurrent ? range : null;
    if (isCurrent) w.bytes(this.request);
    else {
      this.left.push(range);
      beginCall(w, DBSIZE);
    }
    return range.firstSlot;
  }

  /** The last cursor to get its response runs all further rounds, one shard at a time. */
  takeResult(cursor: number, { buffer, position, end }: ByteReader): boolean {
    const range = this.asked[cursor] ?? null;
    const isStale =
      buffer[position] === Tag.failed && buffer[position + 1] === ERROR_REASONS.STALE_MAP.number;
    if (range !== null && isStale) this.left.push(range);
    else if (range !== null) this.results.push(copyBytes(buffer, position, end));
    const hasFailed =
      this.activeCursors === 1 && this.results.some(([tag]) => tag === Tag.failed || tag === Tag.error);
    if (this.activeCursors === 1 && !hasFailed) {
      if (this.unasked.length === 0 && this.left.length > 0) this.planRound();
      if (this.unasked.length > 0) return true;
    }
    this.activeCursors--;
    return false;
  }

  private get hasSamePlacements(): boolean {
    return this.placements.hasSlotsOf(this.gateway.placements);
  }

  private planRound(): void {
    const { left, gateway, command, hasSamePlacements } = this;
    const leftIn = (shard: SlotRange): number =>
      left.reduce((sum, range) => sum + commonSlots(shard, range), 0);
    let shards: readonly SlotRange[] | string = gateway.shards().filter((shard) => leftIn(shard) > 0);
    const isExact = hasSamePlacements && shards.every((shard) => leftIn(shard) === slotCountOf(shard));
    if (!isExact && !command.isWrite) this.results = [];
    if (!isExact && (!hasSamePlacements || !command.isWrite)) shards = this.findShards();
    if (++this.rounds > ROUNDS_MAX || typeof shards === 'string') {
      const w = new ByteWriter(64);
      putFailed(w, 'STALE_MAP', 'keys moved between shards while the command was running', 0);
      return void this.results.push(w.view());
    }
    this.unasked = shards.toReversed();
    this.placements = gateway.placements;
    this.left = [];
  }

  encode(w: ByteWriter, version: RespVersion, name: string, encoder: ResultEncoder): Outcome {
    const { command, results } = this;
    const join = command.definition?.acrossShards as Join;
    const result =
      problemOf(results, () => command.isWrite) ?? (join === 'ok' ? OK : joinResults(join, results));
    return encoder.encode(w, result, 0, result.length, version, name);
  }
}

function commonSlots(a: SlotRange, b: SlotRange): number {
  return Math.max(0, Math.min(a.lastSlot, b.lastSlot) - Math.max(a.firstSlot, b.firstSlot) + 1);
}
