/**
 * Keeps a target equal to a source that goes on changing (docs/decisions/0058-import-and-follow.md).
 *
 * The source says which keys have changed. The mirror reads what they hold now, and writes that. Each read and its write are done
 * before the next begins, so an older value never replaces a newer one, and a key may be named any number of times.
 *
 * A large collection is read whole after each change. So that a busy one doesn't hold up all other keys, such collections are
 * copied together, with pauses in between. Only the rounds that copy them prove progress.
 */
import type { SourceEntry } from './tally.js';
import type { KeyPage, SlotRange, Target } from './target.js';

/** With so many changed keys waiting, the source stops taking changes. */
const CHANGED_KEYS_MAX = 200_000;
const BATCH_KEYS_MIN = 16;
const BATCH_KEYS_MAX = 8000;
const BATCH_BYTES = 8 * 1024 * 1024;
const IDLE_MS = 20;
/** After large collections were copied, they wait this many times as long as that took. */
const LARGE_PAUSE_FACTOR = 4;

/** A point in the source's changes. */
export interface SourceProgress {
  /** What the source needs to go on from here, as data for JSON. */
  readonly position: unknown;
  /** All writes that the source had answered by this time lie before the position. In milliseconds since the epoch. */
  readonly completeAtMs: number;
}

export interface Source {
  /** Names the source to users, and tells it from others. It has no secret. */
  readonly name: string;
  /**
   * Tells the mirror of all changes behind the position, or has it copy what the position doesn't cover. It ends by rejecting:
   * when something fails, or when the signal has fired.
   */
  feed(mirror: Mirror, position: unknown, signal: AbortSignal): Promise<never>;
  /** What the keys hold now, in any order. */
  read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]>;
  /** Up to where it has told the mirror of all changes; null while it can't say. */
  progress(): SourceProgress | null;
  /** From now on, progress must not rest on changes that may have been missed. Sources with a reliable feed omit this. */
  recheck?(): void;
}

/** Goes through keys page by page, and returns the size of each page. */
type Scan = AsyncGenerator<number>;

export class Mirror {
  /** The target has everything before this point; null until its copy is complete. */
  applied: SourceProgress | null = null;
  /** A promotion is waiting, so large collections are copied without a pause. */
  isUrgent = false;
  /** The keys that had several pieces when they were read last, as `largeIdOf` names them. */
  private readonly large = new Set<string>();
  /** By the target's clock. */
  private largeDueMs = 0;
  private largeSpentMs = 0;
  /** By database. Keys are strings with one character for each byte. */
  private changed = new Map<number, Set<string>>();
  private changedCount = 0;
  private readonly scans = new Map<string, Scan>();
  /** Keys may be on their way to the target. */
  private hasRead = false;
  /** A key was put off in this round, so the round proves no progress. */
  private hasDeferred = false;
  private batchKeys = BATCH_KEYS_MIN;
  private lastWrite: Promise<void> = Promise.resolve();

  constructor(
    private readonly source: Source,
    readonly target: Target,
    private readonly sleep: (ms: number) => Promise<void>,
  ) {}

  get isFull(): boolean {
    return this.changedCount >= CHANGED_KEYS_MAX;
  }

  get isScanning(): boolean {
    return this.scans.size > 0;
  }

  onChanged(database: number, key: Uint8Array): void {
    if (!this.target.wants(database)) return;
    const keys = this.changed.get(database) ?? new Set();
    this.changed.set(database, keys);
    this.changedCount -= keys.size;
    keys.add(nameOf(key));
    this.changedCount += keys.size;
  }

  /** The key was not read. It is tried again in the next round. */
  defer(database: number, key: Uint8Array): void {
    this.hasDeferred = true;
    this.onChanged(database, key);
  }

  async untilNotFull(signal: AbortSignal): Promise<void> {
    while (this.isFull && !signal.aborted) await this.sleep(IDLE_MS);
  }

  /** Copies all these keys. A copy of the same name that is under way begins again. */
  copy(name: string, pages: AsyncIterable<KeyPage>): void {
    this.scans.set(`copy ${name}`, this.scan(pages, 'copy'));
  }

  /** Deletes the target's keys in these slots that the source doesn't have. Returns false if the target has keys of others. */
  prune(slots: SlotRange): boolean {
    const { target } = this;
    // Skipped keys aren't in the target, and may be gone as well.
    for (const { database, key } of target.tally.skippedKeys()) this.onChanged(database, key);
    if (target.isExclusive && (this.hasRead || !target.isEmpty))
      this.scans.set(`prune ${slots.firstSlot}`, this.scan(target.keysIn(slots), 'prune'));
    return target.isExclusive;
  }

  /** Writes entries of a snapshot. The source must tell of all changes behind that snapshot afterwards. */
  load(entries: readonly SourceEntry[]): Promise<void> {
    return this.inTurn(() => this.target.write(entries, false));
  }

  /** Works until the signal fires, or something fails. */
  async run(signal: AbortSignal): Promise<never> {
    for (;;) {
      signal.throwIfAborted();
      const { changed, changedCount } = this;
      const progress = this.source.progress();
      this.changed = new Map();
      this.changedCount = 0;
      this.hasDeferred = false;
      const isLargeDue = this.isUrgent || this.target.nowMs >= this.largeDueMs;
      let waiting = 0;
      for (const [database, names] of changed) {
        const keys: Uint8Array[] = [];
        for (const name of names) {
          const key = Buffer.from(name, 'latin1');
          if (isLargeDue || !this.large.has(largeIdOf(database, key))) keys.push(key);
          else {
            waiting++;
            this.defer(database, key);
          }
        }
        await this.transfer({ database, keys }, 'change');
      }
      if (isLargeDue) {
        this.largeDueMs = this.target.nowMs + LARGE_PAUSE_FACTOR * this.largeSpentMs;
        this.largeSpentMs = 0;
      }
      await this.advanceScans(changedCount);
      if (this.isScanning) continue;
      if (!this.hasDeferred) this.applied = progress ?? this.applied;
      if (this.changedCount <= waiting) await this.sleep(IDLE_MS);
    }
  }

  /** Scans get as much work as changes have got, so that neither starves. */
  private async advanceScans(keyCount: number): Promise<void> {
    let done = 0;
    for (const [name, scan] of this.scans) {
      while (done <= keyCount) {
        const page = await scan.next();
        if (page.done !== true) done += page.value + 1;
        else {
          if (this.scans.get(name) === scan) this.scans.delete(name);
          break;
        }
      }
    }
  }

  private async *scan(pages: AsyncIterable<KeyPage>, purpose: 'copy' | 'prune'): Scan {
    for await (const page of pages) {
      await this.transfer(page, purpose);
      yield page.keys.length;
    }
  }

  private async transfer({ database, keys }: KeyPage, purpose: 'change' | 'copy' | 'prune'): Promise<void> {
    for (let done = 0; done < keys.length;) {
      const batch = keys.slice(done, done + this.batchKeys);
      done += batch.length;
      await this.inTurn(async () => {
        this.hasRead = true;
        const beganMs = this.target.nowMs;
        const entries = await this.source.read(database, batch);
        const bytes = entries.reduce((sum, { value }) => sum + (value?.length ?? 0), 1);
        const fitting = Math.ceil((batch.length * BATCH_BYTES) / bytes);
        this.batchKeys = Math.min(fitting, Math.max(this.batchKeys, 4 * batch.length), BATCH_KEYS_MAX);
        const wanted = purpose === 'prune' ? entries.filter(({ value }) => value === null) : entries;
        await this.target.write(wanted, purpose !== 'copy');
        if (this.noteLarge(wanted) && purpose === 'change') this.largeSpentMs += this.target.nowMs - beganMs;
      });
    }
  }

  /** Returns whether any of the keys is a large collection. */
  private noteLarge(entries: readonly SourceEntry[]): boolean {
    let hasLarge = false;
    for (const { database, key, piece } of entries) {
      if (piece?.isLast === false) continue;
      hasLarge ||= piece?.isFirst === false;
      if (piece?.isFirst === false) this.large.add(largeIdOf(database, key));
      else if (this.large.size > 0) this.large.delete(largeIdOf(database, key));
    }
    return hasLarge;
  }

  /** After a failure nothing more is written. */
  private inTurn(work: () => Promise<void>): Promise<void> {
    return (this.lastWrite = this.lastWrite.then(work));
  }
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
}

function largeIdOf(database: number, key: Uint8Array): string {
  return `${database} ${nameOf(key)}`;
}

/** Runs the source, the mirror and `watch` together, until one of them ends. */
export async function runMirror(
  source: Source,
  mirror: Mirror,
  position: unknown,
  signal: AbortSignal,
  watch: (ended: AbortSignal) => Promise<void>,
): Promise<void> {
  const attempt = new AbortController();
  const abort = (): void => attempt.abort(signal.reason);
  signal.throwIfAborted();
  signal.addEventListener('abort', abort);
  try {
    await Promise.race([
      source.feed(mirror, position, attempt.signal),
      mirror.run(attempt.signal),
      watch(attempt.signal),
    ]);
  } finally {
    signal.removeEventListener('abort', abort);
    attempt.abort();
  }
}
