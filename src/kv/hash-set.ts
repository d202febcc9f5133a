/**
 * A set of 32-bit key hashes for one request. Unlike a `Set`, it allocates nothing while it is small, and it counts its
 * collisions, so that they can be charged to the request.
 */

const INITIAL_SLOTS = 128;

export class HashSet {
  /** The occupied slots that the last `add` had to pass. */
  collisions = 0;
  private count = 0;
  private readonly initialSlots = new Int32Array(INITIAL_SLOTS);
  /** An open-addressing table that is at most half full. 0 marks an empty slot. */
  private slots = this.initialSlots;

  /** Returns false if the set already has the hash. The hashes 0 and 1 count as the same. */
  add(hash: number): boolean {
    this.collisions = 0;
    if (!this.insert(hash | 0 || 1)) return false;
    if (2 * ++this.count <= this.slots.length) return true;
    const old = this.slots;
    this.slots = new Int32Array(2 * old.length);
    for (const each of old) if (each !== 0) this.insert(each);
    return true;
  }

  clear(): void {
    if (this.count === 0) return;
    this.count = 0;
    this.slots = this.initialSlots.fill(0);
  }

  private insert(hash: number): boolean {
    const { slots } = this;
    const mask = slots.length - 1;
    let slot = hash & mask;
    for (; slots[slot] !== 0; slot = (slot + 1) & mask, this.collisions++)
      if (slots[slot] === hash) return false;
    slots[slot] = hash;
    return true;
  }
}
