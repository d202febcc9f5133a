/**
 * The keys that a follower's reads have found since it last told its leader (docs/design/reads.md#reads-at-followers).
 * The leader needs them for idle times, and to bring cold items back into memory. They aren't replicated, so the reads
 * in a lost report have neither effect.
 */

/** A report is sent as soon as it has this many hashes. */
const HASHES_MAX = 1024;
const RECENT_SLOTS = 256;

export interface ReadReport {
  /** The hashes of the keys whose idle times were reset. */
  readonly touched: readonly number[];
  /** The hash of a cold key, for each time that one was read. */
  readonly cold: readonly number[];
}

export class FollowerReads {
  /** Null until the node has set it. It is called during requests, and must not use any shard. */
  send: ((report: ReadReport) => void) | null = null;
  private touched: number[] = [];
  private cold: number[] = [];
  /** Positions in `touched`, by hash, so that a hot key is usually listed once. */
  private recent: Uint16Array | null = null;

  /** `hash` is a signed integer, which V8 doesn't allocate. */
  add(hash: number, isTouched: boolean, isCold: boolean): void {
    const { touched, cold } = this;
    const recent = (this.recent ??= new Uint16Array(RECENT_SLOTS));
    const slot = hash & (RECENT_SLOTS - 1);
    const at = recent[slot] as number;
    if (isTouched && (at >= touched.length || touched[at] !== hash)) recent[slot] = touched.push(hash) - 1;
    if (isCold) cold.push(hash);
    if (touched.length + cold.length >= HASHES_MAX) this.flush();
  }

  flush(): void {
    const { touched, cold } = this;
    if (touched.length + cold.length === 0) return;
    this.touched = [];
    this.cold = [];
    this.send?.({ touched, cold });
  }
}
