/**
 * A shard's replicated state for a slot migration, which may take several attempts
 * (docs/design/moving-keys.md#slot-migrations). The state records whether the shard is sealed, what it has received, and its
 * orphaned keys, which it stores but doesn't own.
 *
 *   u8 flags | u8 routingEpoch | u64 receivedCount | u64 versionFloor | counts orphans | counts outgoing
 *   | u8 dropDatabase | [u8 stripeBits | u64 position]
 */
import type { ByteReader, ByteWriter } from '../../../foundation/base/index.js';
import { DATABASE_COUNT, FIRST_ROUTING_EPOCH, KeyCounts, malformed } from '../../protocol/index.js';
import { HashWalk, STRIPE_BITS_MAX } from '../../store/index.js';

const FLAGS = ['isSealed', 'isPrepared', 'isBroken', 'isDropping', 'areOrphansUncounted'] as const;
const HAS_WALK = 1 << FLAGS.length;
const HAS_KEPT_COPY = HAS_WALK << 1;
const IS_COPY_SPOILED = HAS_WALK << 2;

export class SlotMigrationState {
  /** Changes whenever the shard starts or stops serving some keys. It persists after the slot migration. */
  routingEpoch = FIRST_ROUTING_EPOCH;
  /** While sealed, the shard rejects commands on the moving keys, and whole-shard commands such as FLUSHDB. */
  isSealed = false;
  /** The shard has received everything, so the attempt may commit. A prepared shard is also sealed. */
  isPrepared = false;
  /** The received data is incomplete, so the attempt can't commit. */
  isBroken = false;
  /** This attempt began with the keys that earlier attempts had received. */
  hasKeptCopy = false;
  /** The next attempt can't use the received keys either. */
  private isCopySpoiled = false;
  /** The number of `receive` commands applied in this attempt. */
  receivedCount = 0;
  /**
   * The highest item version that any source shard has used. After a commit, this shard's versions continue above it.
   */
  versionFloor = 0;
  orphans = new KeyCounts();
  /** The keys that become orphaned keys if the attempt commits. Known once the shard is prepared. */
  outgoing = new KeyCounts();

  /** The shard has leftover orphaned keys, which its leader removes incrementally. */
  isDropping = false;
  /**
   * The shard lost ownership of keys while `isPrepared` was false, which happens only after `shard recover`. It may
   * have more orphaned keys than `orphans` counts.
   */
  areOrphansUncounted = false;
  dropDatabase = 0;
  /** The progress of dropping orphaned keys in `dropDatabase`. Null until the first step in that database. */
  dropWalk: HashWalk | null = null;

  /** Whether a slot migration currently affects the shard. This is false for nearly all of a shard's life. */
  get isActive(): boolean {
    return this.isSealed || this.isBroken || this.mayHaveOrphans;
  }

  get mayHaveOrphans(): boolean {
    return this.isDropping || this.receivedCount > 0 || this.hasKeptCopy;
  }

  advanceRoutingEpoch(): void {
    this.routingEpoch = this.routingEpoch === 0xff ? FIRST_ROUTING_EPOCH + 1 : this.routingEpoch + 1;
  }

  spoilCopy(): void {
    this.isBroken = this.isCopySpoiled = true;
  }

  /** Finishes the attempt. Any orphaned keys will be dropped, unless the next attempt resumes it and can use them. */
  endAttempt(isResumed: boolean): void {
    this.hasKeptCopy = isResumed && !this.isCopySpoiled && !this.isDropping && this.orphans.keyCount > 0;
    this.isSealed = this.isPrepared = this.isBroken = this.isCopySpoiled = false;
    this.receivedCount = this.versionFloor = 0;
    this.outgoing = new KeyCounts();
    if (!this.hasKeptCopy) this.restartDropping();
  }

  restartDropping(): void {
    this.isDropping = this.areOrphansUncounted || this.orphans.keyCount > 0;
    this.dropDatabase = 0;
    this.dropWalk = null;
    if (!this.isDropping) this.orphans = new KeyCounts();
  }

  /**
   * Called when a database is emptied. Returns an undo function. If the database held keys that the slot migration has
   * received, the copy is spoiled, even if the undo function is called.
   */
  onCleared(database: number): () => void {
    const { keys } = this.orphans;
    const count = this.orphans.keysIn(database);
    if (count > 0 && !this.isDropping) this.spoilCopy();
    keys[database] = 0;
    return () => void (keys[database] = count);
  }

  /** `moveAlike` tells whether the slot migration gives a key the same owner in both databases. */
  onSwapped(a: number, b: number, moveAlike: boolean): void {
    const { orphans } = this;
    if (!moveAlike && orphans.keysIn(a) + orphans.keysIn(b) > 0 && !this.isDropping) this.spoilCopy();
    [orphans.keys[a], orphans.keys[b]] = [orphans.keysIn(b), orphans.keysIn(a)];
    // The walk follows its table, so that frequent swaps can't keep it from finishing. If the orphaned keys of an earlier
    // database are skipped, they are still counted, and the next pass drops them.
    if (this.areOrphansUncounted || this.dropWalk === null) {
      this.dropDatabase = 0;
      this.dropWalk = null;
    } else if (this.dropDatabase === a || this.dropDatabase === b)
      this.dropDatabase = a + b - this.dropDatabase;
  }

  encode(w: ByteWriter): void {
    const { dropWalk } = this;
    const others =
      (dropWalk === null ? 0 : HAS_WALK) |
      (this.hasKeptCopy ? HAS_KEPT_COPY : 0) |
      (this.isCopySpoiled ? IS_COPY_SPOILED : 0);
    w.u8(FLAGS.reduce((bits, name, i) => bits | (this[name] ? 1 << i : 0), others));
    w.u8(this.routingEpoch);
    w.u64(this.receivedCount);
    w.u64(this.versionFloor);
    this.orphans.encode(w);
    this.outgoing.encode(w);
    w.u8(this.dropDatabase);
    if (dropWalk === null) return;
    w.u8(dropWalk.stripeBits);
    w.u64(dropWalk.position);
  }

  /** Fills a new object from a snapshot. Throws `ShortBytesError`. */
  load(r: ByteReader): void {
    const bits = r.u8();
    FLAGS.forEach((name, i) => (this[name] = (bits & (1 << i)) !== 0));
    this.hasKeptCopy = (bits & HAS_KEPT_COPY) !== 0;
    this.isCopySpoiled = (bits & IS_COPY_SPOILED) !== 0;
    this.routingEpoch = r.u8();
    this.receivedCount = r.u64();
    this.versionFloor = r.u64();
    this.orphans = KeyCounts.read(r);
    this.outgoing = KeyCounts.read(r);
    this.dropDatabase = r.u8();
    this.dropWalk = (bits & HAS_WALK) === 0 ? null : new HashWalk(r.u8(), r.u64());
    if (
      this.routingEpoch === 0 ||
      this.dropDatabase >= DATABASE_COUNT ||
      (this.dropWalk?.stripeBits ?? 0) > STRIPE_BITS_MAX
    )
      throw malformed('state of a slot migration');
  }
}
