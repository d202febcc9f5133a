/**
 * Pops whose replies may not have reached their clients. They are recorded only for keys that have a `redeliver` rule
 * or are in a database that is marked as a queue (docs/design/sessions.md#pops). The client's node
 * *acknowledges* a pop by confirming that it has delivered the reply. A pop stays here until that node acknowledges it
 * or asks to requeue its elements, or until the leader redelivers them.
 *
 * A pop is *stranded* if its elements had to be requeued, but its key was moving or had already moved to another shard.
 * The leader's node then sends the popped elements to the shard that owns the key, and acknowledges the pop
 * (server/gateway/sessions/stranded-pops.ts).
 *
 * This is replicated state. It outlives sessions, so popped elements aren't lost if the node's session expires during
 * an outage.
 */
import { copyBytes, type LogIndex } from '../../../foundation/base/index.js';
import { Digest } from '../../store/index.js';

/**
 * When the unacknowledged pops take up at least this many bytes, the shard rejects new pops in a node's session. Pops
 * in an SDK client's own session aren't recorded here, so the limit doesn't apply to them.
 */
export const UNACKNOWLEDGED_BYTES_MAX = 64 * 1024 * 1024;
/** The size charged for a pop in addition to its elements. */
const POP_OVERHEAD_BYTES = 256;
/** Hashing can't pause, so it covers only this much of a long pop's elements, and their size. */
const HASHED_ELEMENT_BYTES_MAX = 1024 * 1024;

/** The flag for a stranded pop. It is in the second byte of the pop's undo record (requests/pops.ts). */
const STRANDED = 0x80;

export function isStranded(undo: Uint8Array): boolean {
  return ((undo[1] ?? 0) & STRANDED) !== 0;
}

/** A copy of the undo record, with the stranded flag set or cleared. */
export function withStranded(undo: Uint8Array, isSet: boolean): Uint8Array {
  const copy = copyBytes(undo);
  copy[1] = ((undo[1] ?? 0) & ~STRANDED) | (isSet ? STRANDED : 0);
  return copy;
}

/** The offset of the key's bytes in an undo record. */
export const UNDO_KEY_AT = 4;

export function keyOfUndo(undo: Uint8Array): { database: number; key: Uint8Array } {
  const keyEnd = UNDO_KEY_AT + (((undo[2] as number) << 8) | (undo[3] as number));
  return { database: undo[0] as number, key: undo.subarray(UNDO_KEY_AT, keyEnd) };
}

/** The unacknowledged pops of one node's session. */
export interface SessionPops {
  /** The last entry that showed the session's node to be alive. */
  readonly heardAt: LogIndex;
  /**
   * Each pop's undo record (requests/pops.ts), keyed by the pop's sequence number in the session. The records are in
   * the order in which the pops ran or were stranded.
   */
  readonly undos: ReadonlyMap<number, Uint8Array>;
  /** The elements of the long pops, as in their results, by sequence. The undo records of these pops have no values. */
  readonly longElements: ReadonlyMap<number, Uint8Array>;
  readonly strandedCount: number;
}

export class UnacknowledgedPops {
  /** The sum of the digests of all pops and of each session's `heardAt`, as two 32-bit lanes (see `Digest`). */
  sumA = 0;
  sumB = 0;
  bytes = 0;
  private readonly sessions = new Map<
    number,
    {
      heardAt: LogIndex;
      undos: Map<number, Uint8Array>;
      longElements: Map<number, Uint8Array>;
      strandedCount: number;
    }
  >();
  private readonly digest = new Digest();

  get bySession(): ReadonlyMap<number, SessionPops> {
    return this.sessions;
  }

  get isFull(): boolean {
    return this.bytes >= UNACKNOWLEDGED_BYTES_MAX;
  }

  /** Takes ownership of `undo`. Returns false, and changes nothing, if a pop with this sequence already exists. */
  add(
    session: number,
    sequence: number,
    undo: Uint8Array,
    index: LogIndex,
    longElements?: Uint8Array,
  ): boolean {
    let pops = this.sessions.get(session);
    if (pops === undefined) {
      this.sessions.set(
        session,
        (pops = { heardAt: index, undos: new Map(), longElements: new Map(), strandedCount: 0 }),
      );
      this.addDigest(1, session, index, null);
    } else if (pops.undos.has(sequence)) return false;
    this.onHeard(session, index);
    pops.undos.set(sequence, undo);
    if (isStranded(undo)) pops.strandedCount++;
    this.bytes += POP_OVERHEAD_BYTES + undo.length;
    this.addDigest(1, session, sequence, undo);
    return longElements === undefined || this.addElements(session, sequence, longElements);
  }

  /** Adds a long pop's elements, which must not change. Returns false if the pop doesn't exist or already has them. */
  addElements(session: number, sequence: number, elements: Uint8Array): boolean {
    const pops = this.sessions.get(session);
    if (pops?.undos.has(sequence) !== true || pops.longElements.has(sequence)) return false;
    pops.longElements.set(sequence, elements);
    this.countElements(1, sequence, elements);
    return true;
  }

  private countElements(sign: 1 | -1, sequence: number, elements: Uint8Array): void {
    this.bytes += sign * elements.length;
    this.addDigest(sign, elements.length, sequence, elements.subarray(0, HASHED_ELEMENT_BYTES_MAX));
  }

  /** Removes a pop and returns its undo record, or undefined if there is no such pop. */
  remove(session: number, sequence: number): Uint8Array | undefined {
    const pops = this.sessions.get(session);
    const undo = pops?.undos.get(sequence);
    if (pops === undefined || undo === undefined) return undefined;
    pops.undos.delete(sequence);
    if (isStranded(undo)) pops.strandedCount--;
    this.bytes -= POP_OVERHEAD_BYTES + undo.length;
    this.addDigest(-1, session, sequence, undo);
    const elements = pops.longElements.get(sequence);
    if (elements !== undefined) this.countElements(-1, sequence, elements);
    pops.longElements.delete(sequence);
    if (pops.undos.size > 0) return undo;
    this.sessions.delete(session);
    this.addDigest(-1, session, pops.heardAt, null);
    return undo;
  }

  onHeard(session: number, index: LogIndex): void {
    const pops = this.sessions.get(session);
    if (pops === undefined || pops.heardAt === index) return;
    this.addDigest(-1, session, pops.heardAt, null);
    pops.heardAt = index;
    this.addDigest(1, session, index, null);
  }

  private addDigest(sign: 1 | -1, first: number, second: number, bytes: Uint8Array | null): void {
    const { digest } = this;
    digest.begin();
    digest.integer(first);
    digest.integer(second);
    if (bytes !== null) digest.bytes(bytes, 0, bytes.length);
    digest.end();
    digest.forget();
    this.sumA = (this.sumA + sign * digest.a) | 0;
    this.sumB = (this.sumB + sign * digest.b) | 0;
  }
}
