/**
 * A set of 32-bit key hashes for one request. Unlike a `Set`, it allocates nothing while it is small, and it counts its
 * collisions, so that they can be charged to the request.
 */

const INITIAL_SLOTS = 128;
/** Random hashes never collide this often. Growing can't pause, and repeats the collisions of all hashes in the set. */
const COLLISIONS_MAX = 256;

export class HashSet {
  /** The occupied slots that the last `add` had to pass. */
  collisions = 0;
  private count = 0;
  private readonly initialSlots = new Int32Array(INITIAL_SLOTS);
  /** An open-addressing table that is at most half full. 0 marks an empty slot. */
  private slots = this.initialSlots;
  private lastSlot = 0;

  /**
   * Returns false if the set already has the hash, or if the hash collides too often to be added. The hashes 0 and 1
   * count as the same.
   */
  add(hash: number): boolean {
    const value = hash | 0 || 1;
    this.collisions = 0;
    const slot = this.slotOf(value);
    if (this.slots[slot] === value || this.collisions > COLLISIONS_MAX) return false;
    this.slots[(this.lastSlot = slot)] = value;
    if (2 * ++this.count <= this.slots.length) return true;
    const old = this.slots;
    this.slots = new Int32Array(2 * old.length);
    for (const each of old) if (each !== 0) this.slots[this.slotOf(each)] = each;
    return true;
  }

  clear(): void {
    // Most requests have one key, and `fill` calls into V8's runtime.
    if (this.count === 1) this.slots[this.lastSlot] = 0;
    else if (this.count > 1) this.slots = this.initialSlots.fill(0);
    this.count = 0;
  }

  /** The slot that holds the hash, or else the empty slot where it belongs. */
  private slotOf(hash: number): number {
    const { slots } = this;
    const mask = slots.length - 1;
    let slot = hash & mask;
    for (; slots[slot] !== 0 && slots[slot] !== hash; slot = (slot + 1) & mask) this.collisions++;
    return slot;
  }
}
