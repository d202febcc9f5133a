/**
 * What the writes in flight add to a shard, given the values that their keys already have
 * (docs/design/memory.md#real-growth).
 *
 * A write *claims* the size that its key may have afterward. Memory is reserved only for the part of that size which
 * neither the stored value nor an earlier claim covers. A command ahead of the write may delete or shorten the value,
 * so the claims are counted again before each admission. Otherwise other writes would take the memory that it freed.
 */
import { equalBytes } from '../../../foundation/base/index.js';
import type { KeyWrite, KeyWriteListener, Kv } from '../../../shard/kv/index.js';
import { chargeOf, type ItemRef } from '../../../shard/store/index.js';
import { Amounts } from './need.js';
import type { MemoryReservation } from './reservation.js';

interface Claim {
  readonly owner: MemoryReservation;
  readonly write: KeyWrite;
  readonly hash: number;
  /** The number of moves that were admitted before it. A value that was seen before a move may be gone after it. */
  readonly moves: number;
  /** The entry of `latest` that this claim replaced. */
  previous: Claim | undefined;
  /** The key's charge for which there is memory after this write, and the same if no value were moved. */
  coveredBytes: number;
  likelyBytes: number;
}

export class KeyClaims implements KeyWriteListener {
  /** What the admitted claims add. */
  readonly total = new Amounts();
  /** What the open request adds. It is the one whose keys have been reported since `open`. */
  readonly request = new Amounts();
  /** In the order of the log. Those of the open request start at `admittedCount`. */
  private claims: Claim[] = [];
  private admittedCount = 0;
  /** The last claim for each hash. */
  private readonly latest = new Map<number, Claim>();
  private owner!: MemoryReservation;
  private moveCount = 0;
  private openMoveCount = 0;
  /** The batches in flight that may move values, each with the `moveCount` before its first move. */
  private movers: { readonly owner: MemoryReservation; readonly moves: number }[] = [];
  private evictions: { readonly owner: MemoryReservation; readonly victims: readonly ItemRef[] }[] = [];
  /** The hashes in `evictions`, or null until a claim asks for them. */
  private victimHashes: Set<number> | null = null;

  constructor(private readonly kv: Kv) {}

  /** Whether a command in flight may move a value away from its key without freeing its memory, as RENAME does. */
  get hasMoves(): boolean {
    return this.movers.length > 0;
  }

  /** Whether the write that is being admitted may use this key. A batch that is admitted as a whole names no keys. */
  mayBeWritten(hash: number): boolean {
    return this.claims.length === this.admittedCount || this.latest.has(hash >>> 0);
  }

  clear(): void {
    this.claims = [];
    this.movers = [];
    this.evictions = [];
    this.victimHashes = null;
    this.admittedCount = 0;
    this.recount();
  }

  /** Starts a request of the batch `owner`, and drops the claims of an earlier one that wasn't admitted. */
  open(owner: MemoryReservation): void {
    this.dropOpen();
    this.owner = owner;
  }

  onWrite(write: KeyWrite): void {
    const hash = this.kv.hash(write.key, 0, write.key.length);
    const moves = this.moveCount + this.openMoveCount;
    const claim = {
      owner: this.owner,
      write,
      hash,
      moves,
      previous: undefined,
      coveredBytes: 0,
      likelyBytes: 0,
    };
    this.claims.push(claim);
    this.count(claim, this.request);
  }

  onMove(): void {
    this.openMoveCount++;
  }

  admitOpen(): void {
    this.total.add(this.request);
    this.admittedCount = this.claims.length;
    if (this.openMoveCount > 0) this.addMoves(this.owner, this.openMoveCount);
    this.dropOpen();
  }

  dropOpen(): void {
    const { claims, latest } = this;
    while (claims.length > this.admittedCount) {
      const { hash, previous } = claims.pop() as Claim;
      if (previous === undefined) latest.delete(hash);
      else latest.set(hash, previous);
    }
    this.openMoveCount = 0;
    this.request.reset();
  }

  addMoves(owner: MemoryReservation, count: number): void {
    if (this.movers.at(-1)?.owner !== owner) this.movers.push({ owner, moves: this.moveCount });
    this.moveCount += count;
  }

  /**
   * An evicted value's memory goes to other writes, so no claim may count on it. Returns true if one may have done so.
   * The open request is then dropped.
   */
  addVictims(owner: MemoryReservation, victims: readonly ItemRef[]): boolean {
    const { latest, victimHashes } = this;
    this.evictions.push({ owner, victims });
    if (victimHashes !== null) for (const { hash } of victims) victimHashes.add(hash >>> 0);
    if (latest.size === 0 || !victims.some(({ hash }) => latest.has(hash >>> 0))) return false;
    this.recount();
    return true;
  }

  /** Forgets a batch that was applied or dropped. `total` may be wrong until the next `recount`. */
  release(owner: MemoryReservation): void {
    if (this.movers.length > 0) this.movers = this.movers.filter((each) => each.owner !== owner);
    if (owner.freedItems > 0) {
      this.evictions = this.evictions.filter((each) => each.owner !== owner);
      this.victimHashes = null;
    }
    if (this.claims.length === 0) return;
    this.dropOpen();
    this.claims = this.claims.filter((each) => each.owner !== owner);
    this.admittedCount = this.claims.length;
    if (this.admittedCount === 0) this.recount();
  }

  /** Counts the admitted claims against the applied state. */
  recount(): void {
    this.dropOpen();
    if (this.latest.size === 0) return;
    this.latest.clear();
    this.total.reset();
    for (const claim of this.claims) this.count(claim, this.total);
  }

  private count(claim: Claim, { bytes, items }: Amounts): void {
    const { write, hash, moves } = claim;
    const previous = (claim.previous = this.latest.get(hash));
    this.latest.set(hash, claim);
    const earlier =
      previous?.write.database === write.database && equalBytes(previous.write.key, write.key)
        ? previous
        : null;
    const stored = this.storedBytesOf(claim);
    const isAfterMove = (this.movers[0]?.moves ?? this.moveCount) < moves;
    const covered = Math.max(isAfterMove ? 0 : stored, earlier?.moves === moves ? earlier.coveredBytes : 0);
    const likely = Math.max(stored, earlier?.likelyBytes ?? 0);
    const charge = chargeOf(write.key.length, write.valueBytes);
    claim.coveredBytes = Math.max(covered, charge);
    claim.likelyBytes = Math.max(likely, charge);

    const maxBytes = Math.max(0, charge - covered) + write.addedBytes;
    let least = likely === 0 ? write.leastIfAbsent : write.leastIfPresent;
    if (stored > 0 && maxBytes > 0 && (least ?? 0) > 0 && this.hasWrongType(claim)) least = null;
    const sureBytes =
      least === null
        ? 0
        : Math.max(0, chargeOf(write.key.length, Math.min(least, write.valueBytes)) - likely) +
          Math.min(least, write.addedBytes);
    bytes.max += maxBytes;
    bytes.unsure += maxBytes - sureBytes;
    bytes.ifMoved += Math.min(charge, likely) - Math.min(charge, covered);
    if (covered === 0) {
      items.max++;
      if (likely > 0 || least === null) items.unsure++;
      if (likely > 0) items.ifMoved++;
    } else if (earlier === null) {
      bytes.reused += Math.min(charge, covered);
      items.reused++;
    }
  }

  private hasWrongType({ write, hash }: Claim): boolean {
    return write.type !== null && this.kv.storedTypeOf(write.database, hash, write.key) !== write.type;
  }

  private storedBytesOf({ write, hash }: Claim): number {
    const bytes = this.kv.storedChargeOf(write.database, hash, write.key);
    if (bytes === 0 || this.evictions.length === 0) return bytes;
    this.victimHashes ??= new Set(
      this.evictions.flatMap(({ victims }) => victims.map((item) => item.hash >>> 0)),
    );
    return this.victimHashes.has(hash) ? 0 : bytes;
  }
}
