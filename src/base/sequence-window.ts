/**
 * Tracks sequence numbers that are issued in ascending order and completed in any order, to find the lowest one that
 * is open. The span from the lowest open number to the highest is limited; the arrays grow as needed.
 */
const PLACES_MIN = 16;

export class SequenceWindow {
  private sequences = new Float64Array(PLACES_MIN);
  private completed = new Uint8Array(PLACES_MIN);
  private head = 0;
  /** Numbers from the lowest open one to the last, including completed ones in between. */
  private count = 0;

  /** `limit` is a power of two, at least 16. */
  constructor(private readonly limit: number) {}

  get isFull(): boolean {
    return this.count >= this.limit;
  }

  /** The lowest open number, or `next`, the number that is added next, when there is none. */
  lowest(next: number): number {
    return this.count === 0 ? next : (this.sequences[this.head] as number);
  }

  /** Adds a number above all earlier ones. There must be space (`isFull`). */
  add(sequence: number): void {
    if (this.count === this.sequences.length) this.grow();
    const at = (this.head + this.count++) & (this.sequences.length - 1);
    this.sequences[at] = sequence;
    this.completed[at] = 0;
  }

  /** Marks a number as completed. Does nothing when it already is. */
  complete(sequence: number): void {
    const mask = this.sequences.length - 1;
    let low = 0;
    let high = this.sequences[this.head] === sequence ? 0 : this.count; // usually it is the lowest
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.sequences[(this.head + middle) & mask] as number) < sequence) low = middle + 1;
      else high = middle;
    }
    const at = (this.head + low) & mask;
    if (low === this.count || this.sequences[at] !== sequence) return;
    this.completed[at] = 1;
    while (this.count > 0 && this.completed[this.head] === 1) {
      this.head = (this.head + 1) & mask;
      this.count--;
    }
  }

  private grow(): void {
    const { sequences, completed, head, count } = this;
    const places = sequences.length * 2;
    this.sequences = new Float64Array(places);
    this.completed = new Uint8Array(places);
    for (let i = 0; i < count; i++) {
      const from = (head + i) & (sequences.length - 1);
      this.sequences[i] = sequences[from] as number;
      this.completed[i] = completed[from] as number;
    }
    this.head = 0;
  }
}
