/**
 * Remembers of a sample of keys when they expire, or that they were evicted, so that a miss can be explained. Keys are known by
 * their hashes, in a table of a fixed size where a newer key replaces an older one.
 *
 * The evicted keys form a ghost list, which is a cache without values behind the real one. The bytes in front of a key are those
 * that were evicted after it and not written since. With that much more memory the key would still be there.
 */

const SLOTS = 16_384;
/** The ghost list is kept as the sums of blocks of this many evictions. */
const BLOCK_KEYS = 32;
const BLOCKS = 512;

const Fate = { unknown: 0, expires: 1, evicted: 2 } as const;

export type MissCause =
  | { readonly kind: 'expired'; readonly ttlMs: number; readonly lateMs: number }
  | { readonly kind: 'evicted'; readonly bytesInFront: number };

export class KeyFates {
  private readonly hashes = new Uint32Array(SLOTS);
  private readonly fates = new Uint8Array(SLOTS);
  /** The expiry, or the number of the block of its eviction. */
  private readonly moments = new Float64Array(SLOTS);
  /** The time to live in milliseconds, or the evicted bytes. */
  private readonly amounts = new Float32Array(SLOTS);
  /** A ring: the bytes of each block's keys that were not written again. */
  private readonly blockBytes = new Float64Array(BLOCKS);
  private evictions = 0;

  /** The key was written with an expiry. */
  onExpiring(hash: number, expiryMs: number, ttlMs: number): void {
    this.put(hash, Fate.expires, expiryMs, ttlMs);
  }

  onEvicted(hash: number, bytes: number): void {
    const block = Math.floor(this.evictions / BLOCK_KEYS);
    if (this.evictions++ % BLOCK_KEYS === 0) this.blockBytes[block % BLOCKS] = 0;
    this.put(hash, Fate.evicted, block, bytes);
    this.addToBlock(block, bytes);
  }

  /** The key was deleted, or written without an expiry. */
  forget(hash: number): void {
    const slot = slotOf(hash);
    if (this.hashes[slot] !== hash) return;
    if (this.fates[slot] === Fate.evicted)
      this.addToBlock(this.moments[slot] as number, -(this.amounts[slot] as number));
    this.fates[slot] = Fate.unknown;
  }

  /** Why the key is absent; null if that is not known. An expiry explains one miss, since clients may poll a key that is over. */
  explainMiss(hash: number, nowMs: number): MissCause | null {
    const slot = slotOf(hash);
    const fate = this.hashes[slot] === hash ? this.fates[slot] : Fate.unknown;
    const moment = this.moments[slot] as number;
    if (fate === Fate.evicted) return { kind: 'evicted', bytesInFront: this.bytesSince(moment) };
    if (fate !== Fate.expires || moment > nowMs) return null;
    this.fates[slot] = Fate.unknown;
    return { kind: 'expired', ttlMs: this.amounts[slot] as number, lateMs: nowMs - moment };
  }

  private put(hash: number, fate: number, moment: number, amount: number): void {
    this.forget(hash);
    const slot = slotOf(hash);
    this.hashes[slot] = hash;
    this.fates[slot] = fate;
    this.moments[slot] = moment;
    this.amounts[slot] = amount;
  }

  private get newestBlock(): number {
    return Math.floor((this.evictions - 1) / BLOCK_KEYS);
  }

  private addToBlock(block: number, bytes: number): void {
    if (this.newestBlock - block >= BLOCKS) return;
    this.blockBytes[block % BLOCKS] = (this.blockBytes[block % BLOCKS] as number) + bytes;
  }

  /** The key is taken to be in the middle of its block. */
  private bytesSince(block: number): number {
    const { newestBlock, blockBytes } = this;
    if (newestBlock - block >= BLOCKS) return Infinity;
    let bytes = (blockBytes[block % BLOCKS] as number) / 2;
    for (let later = block + 1; later <= newestBlock; later++) bytes += blockBytes[later % BLOCKS] as number;
    return bytes;
  }
}

/** The low bits of a hash choose the sample, so they are the same for all keys here. */
function slotOf(hash: number): number {
  return Math.imul(hash, 0x9e3779b1) >>> 18;
}
