/**
 * Popped elements are requeued if they can't be delivered to the client (pops.ts). Such a pop is stranded if its key
 * has meanwhile moved to another shard. For the shards that this node leads, this module sends stranded pops to their
 * keys' new owners (docs/decisions/0106-kept-replies.md).
 *
 * Invariant: the old shard keeps a record of the pop until the new owner has committed the pop's elements, so they
 * arrive at least once. Deleting that record is called settling the pop.
 */
import { ByteWriter, type GroupId } from '../../base/index.js';
import type { Replica } from '../../group/index.js';
import {
  appendRequeue,
  beginCommand,
  encodeAcknowledge,
  isStranded,
  Op,
  readRequeueResult,
  Tag,
  withStranded,
} from '../../kv/index.js';
import type { ShardMap } from '../../topology/index.js';
import type { SubmitOwnWrite } from './sessions.js';
import { ClientQueue } from '../client-queue.js';
import { ownerOfUndo, REQUEUE_BYTES } from './pops.js';

type Leader = Pick<Replica, 'group' | 'serves' | 'machine'>;
type OnResult = (bytes: Uint8Array, start: number, end: number) => void;

export interface StrandedPopsDeps {
  readonly replicas: () => Iterable<Leader>;
  readonly map: () => ShardMap;
  readonly submit: SubmitOwnWrite;
}

/** One session's pops whose elements have reached their new owner. */
interface Arrived {
  readonly session: number;
  readonly sequences: readonly number[];
}

export class StrandedPops {
  /** The shards for which a command is in flight. */
  private readonly busy = new Set<GroupId>();
  /** The pops that still have to be acknowledged, by shard. */
  private readonly arrived = new Map<GroupId, Arrived>();

  constructor(private readonly deps: StrandedPopsDeps) {}

  /** Sends stranded pops to their new owners, and retries commands that failed. */
  poll(): void {
    for (const shard of this.arrived.keys()) this.acknowledge(shard, null);
    for (const replica of this.deps.replicas()) this.sendNext(replica);
  }

  private sendNext(replica: Leader): void {
    const { group: shard, machine } = replica;
    if (!replica.serves || this.busy.has(shard) || this.arrived.has(shard)) return;
    for (const [session, { undos, strandedCount }] of machine.unacknowledgedPops ?? []) {
      if (strandedCount > 0) return this.send(replica, session, undos);
    }
  }

  private send(replica: Leader, session: number, undos: ReadonlyMap<number, Uint8Array>): void {
    const map = this.deps.map();
    const sequences: number[] = [];
    let owner: GroupId = 0;
    const w = new ByteWriter(256);
    beginCommand(w, Op.requeue);
    for (const [sequence, undo] of undos) {
      if (!isStranded(undo)) continue;
      if (sequences.length === 0) owner = ownerOfUndo(map, undo);
      else if (w.length + undo.length > REQUEUE_BYTES || ownerOfUndo(map, undo) !== owner) break;
      appendRequeue(w, session, sequence, withStranded(undo, false));
      sequences.push(sequence);
    }
    this.submit(replica.group, owner, w, (bytes, start, end) => {
      const doneCount = readRequeueResult(bytes, start, end, sequences.length)?.doneCount ?? 0;
      if (doneCount === 0) return;
      this.arrived.set(replica.group, { session, sequences: sequences.slice(0, doneCount) });
      this.acknowledge(replica.group, replica);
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
