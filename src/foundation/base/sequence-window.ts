/**
 * Tracks sequence numbers that are issued in ascending order and completed in any order, in order to find the lowest
 * open one. The arrays grow as needed, up to a limit on the span from the lowest open number to the highest.
 */
const PLACES_MIN = 16;

export class SequenceWindow {
  private sequences = new Float64Array(PLACES_MIN);
  private completed = new Uint8Array(PLACES_MIN);
  private head = 0;
  /** How many numbers there are from the lowest open one to the last one added, including completed ones. */
  private count = 0;
  openCount = 0;

  /** `limit` is a power of two, at least 16. */
  constructor(private readonly limit: number) {}

  get isFull(): boolean {
    return this.count >= this.limit;
  }

  /** Returns the lowest open number. If none is open, returns `next`, which should be the next number to be added. */
  lowest(next: number): number {
    return this.count === 0 ? next : (this.sequences[this.head] as number);
  }

  /** Adds a number that is higher than all earlier ones. The window must not be full. */
  add(sequence: number): void {
    if (this.count === this.sequences.length) this.grow();
    const at = (this.head + this.count++) & (this.sequences.length - 1);
    this.sequences[at] = sequence;
    this.completed[at] = 0;
    this.openCount++;
  }

  /** Marks a number as completed. Does nothing if it is already completed. */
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
    if (low === this.count || this.sequences[at] !== sequence || this.completed[at] === 1) return;
    this.completed[at] = 1;
    this.openCount--;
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
