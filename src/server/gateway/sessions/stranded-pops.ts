/**
 * Popped elements are requeued if they can't be delivered to the client (requeues.ts). Such a pop is stranded if its key
 * has meanwhile moved to another shard. For the shards that this node leads, this module sends stranded pops to their
 * keys' new owners (docs/design/sessions.md#pops).
 *
 * Invariant: the old shard keeps a record of the pop until the new owner has committed the pop's elements, so they
 * arrive at least once. Deleting that record is called settling the pop.
 */
import { ByteWriter, type GroupId } from '../../../foundation/base/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import {
  appendRequeue,
  encodeAcknowledge,
  isStranded,
  readRequeueResult,
  UndoPieces,
  withStranded,
  type SessionPops,
} from '../../../shard/kv/index.js';
import { beginCommand, Op, Tag } from '../../../shard/protocol/index.js';
import type { Timers } from '../../../foundation/ports/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { SubmitOwnWrite } from './sessions.js';
import { ClientQueue } from '../client-queue.js';
import { ownerOfUndo, REQUEUE_BYTES } from './requeues.js';

type Leader = Pick<ShardReplica, 'group' | 'serves' | 'kv'>;
type OnResult = (bytes: Uint8Array, start: number, end: number) => void;

export interface StrandedPopsDeps {
  readonly replicas: () => Iterable<Leader>;
  readonly map: () => ShardMap;
  readonly submit: SubmitOwnWrite;
  readonly timers: Timers;
  readonly isStopped: () => boolean;
}

/** One session's pops whose elements have reached their new owner. */
interface Arrived {
  readonly session: number;
  readonly sequences: readonly number[];
}

export class StrandedPops {
  /** The shards for which a command is in flight or being prepared. */
  private readonly busy = new Set<GroupId>();
  /** The pops that still have to be acknowledged, by shard. */
  private readonly arrived = new Map<GroupId, Arrived>();
  /** What remains to be sent of each long pop, by its elements. */
  private readonly pieces = new WeakMap<Uint8Array, UndoPieces>();

  constructor(private readonly deps: StrandedPopsDeps) {}

  /** Sends stranded pops to their new owners, and retries commands that failed. */
  poll(): void {
    for (const shard of this.arrived.keys()) this.acknowledge(shard, null);
    for (const replica of this.deps.replicas()) this.sendNext(replica);
  }

  private sendNext(replica: Leader): void {
    const { group: shard, kv } = replica;
    if (!replica.serves || this.busy.has(shard) || this.arrived.has(shard)) return;
    for (const [session, pops] of kv.unacknowledgedPops) {
      if (pops.strandedCount > 0) return this.send(replica, session, pops);
    }
  }

  private send(replica: Leader, session: number, { undos, longElements }: SessionPops): void {
    const map = this.deps.map();
    const sequences: number[] = [];
    let owner: GroupId = 0;
    let pieces: UndoPieces | null = null;
    const w = new ByteWriter(256);
    beginCommand(w, Op.requeue);
    for (const [sequence, undo] of undos) {
      if (!isStranded(undo)) continue;
      const elements = longElements.get(sequence);
      if (sequences.length === 0) owner = ownerOfUndo(map, undo);
      else if (
        elements !== undefined ||
        w.length + undo.length > REQUEUE_BYTES ||
        ownerOfUndo(map, undo) !== owner
      )
        break;
      if (elements !== undefined) {
        pieces = this.pieces.get(elements) ?? new UndoPieces(withStranded(undo, false), elements);
        this.pieces.set(elements, pieces);
        if (!pieces.divide()) return this.sendSoon(replica);
      }
      appendRequeue(w, session, sequence, pieces?.current() ?? withStranded(undo, false));
      sequences.push(sequence);
      if (pieces !== null) break;
    }
    this.submit(replica.group, owner, w, (bytes, start, end) => {
      const doneCount = readRequeueResult(bytes, start, end, sequences.length)?.doneCount ?? 0;
      if (doneCount === 0) return;
      if (pieces?.advance() === true) return this.sendSoon(replica);
      this.arrived.set(replica.group, { session, sequences: sequences.slice(0, doneCount) });
      this.acknowledge(replica.group, replica);
    });
  }

  private sendSoon(replica: Leader): void {
    this.busy.add(replica.group);
    this.deps.timers.soon(() => {
      this.busy.delete(replica.group);
      if (!this.deps.isStopped()) this.sendNext(replica);
    });
  }

  /**
   * Acknowledges the pops that have reached their new owner. If `replica` is given, it is then checked for more stranded
   * pops.
   */
  private acknowledge(shard: GroupId, replica: Leader | null): void {
    if (this.busy.has(shard)) return;
    const { session, sequences } = this.arrived.get(shard) as Arrived;
    const w = new ByteWriter(256);
    encodeAcknowledge(w, session, 0, sequences);
    this.submit(shard, shard, w, (bytes, start) => {
      if (bytes[start] !== Tag.int && this.deps.map().shard(shard) !== null) return;
      this.arrived.delete(shard);
      if (replica !== null) this.sendNext(replica);
    });
  }

  private submit(shard: GroupId, to: GroupId, command: ByteWriter, onResult: OnResult): void {
    this.busy.add(shard);
    this.deps.submit(to, command, {
      queue: new ClientQueue(),
      onResult: (_token, bytes, start, end) => {
        this.busy.delete(shard);
        onResult(bytes, start, end);
      },
    });
  }
}
