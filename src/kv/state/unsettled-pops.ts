/**
 * Pops under a `redeliver` rule whose replies may not have reached their clients (docs/decisions/0106-kept-replies.md). A pop
 * stays here until the client's node settles it or has it put back, or until the leader redelivers it.
 *
 * A pop is *stranded* if it had to be undone while its key was sealed or in another shard. The leader's node then takes its elements
 * to the key's owner, and settles it (gateway/stranded-pops.ts).
 *
 * This is replicated state. It outlives sessions, so an element isn't lost when its session expires during an outage.
 */
import { copyBytes, type LogIndex } from '../../base/index.js';
import { Digest } from '../table/hashing.js';

/** While this much is unsettled, nodes' pops are refused. */
const UNSETTLED_BYTES_MAX = 64 * 1024 * 1024;
/** What a pop costs besides its elements. */
const POP_OVERHEAD_BYTES = 256;

/** Marks a stranded pop, in the second byte of its undo. */
const STRANDED = 0x80;

export function isStranded(undo: Uint8Array): boolean {
  return ((undo[1] ?? 0) & STRANDED) !== 0;
}

/** A copy of the undo, with or without the mark. */
export function withStranded(undo: Uint8Array, isSet: boolean): Uint8Array {
  const copy = copyBytes(undo);
  copy[1] = ((undo[1] ?? 0) & ~STRANDED) | (isSet ? STRANDED : 0);
  return copy;
}

/** The unsettled pops of one node's session. */
export interface SessionPops {
  /** The last entry that showed the session's node to be alive. */
  readonly heardAt: LogIndex;
  /** How to undo each pop (requests/pops.ts), by its sequence, in the order in which they ran or were stranded. */
  readonly undos: ReadonlyMap<number, Uint8Array>;
  readonly strandedCount: number;
}

export class UnsettledPops {
  /** Sum of the digests of all pops and all `heardAt`, in two lanes. */
  sumA = 0;
  sumB = 0;
  bytes = 0;
  private readonly sessions = new Map<
    number,
    { heardAt: LogIndex; undos: Map<number, Uint8Array>; strandedCount: number }
  >();
  private readonly digest = new Digest();

  get bySession(): ReadonlyMap<number, SessionPops> {
    return this.sessions;
  }

  get isFull(): boolean {
    return this.bytes >= UNSETTLED_BYTES_MAX;
  }

  /** Takes over `undo`. Returns false, and changes nothing, if there is a pop with this sequence already. */
  add(session: number, sequence: number, undo: Uint8Array, index: LogIndex): boolean {
    let pops = this.sessions.get(session);
    if (pops === undefined) {
      this.sessions.set(session, (pops = { heardAt: index, undos: new Map(), strandedCount: 0 }));
      this.addDigest(1, session, index, null);
    } else if (pops.undos.has(sequence)) return false;
    this.onHeard(session, index);
    pops.undos.set(sequence, undo);
    if (isStranded(undo)) pops.strandedCount++;
    this.bytes += POP_OVERHEAD_BYTES + undo.length;
    this.addDigest(1, session, sequence, undo);
    return true;
  }

  /** Removes a pop, and returns how to undo it; undefined if it isn't here. */
  remove(session: number, sequence: number): Uint8Array | undefined {
    const pops = this.sessions.get(session);
    const undo = pops?.undos.get(sequence);
    if (pops === undefined || undo === undefined) return undefined;
    pops.undos.delete(sequence);
    if (isStranded(undo)) pops.strandedCount--;
    this.bytes -= POP_OVERHEAD_BYTES + undo.length;
    this.addDigest(-1, session, sequence, undo);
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

  private addDigest(sign: 1 | -1, session: number, number: number, undo: Uint8Array | null): void {
    const { digest } = this;
    digest.begin();
    digest.integer(session);
    digest.integer(number);
    if (undo !== null) digest.bytes(undo, 0, undo.length);
    digest.end();
    digest.forget();
    this.sumA = (this.sumA + sign * digest.a) | 0;
    this.sumB = (this.sumB + sign * digest.b) | 0;
  }
}
