/**
 * Keeps a target in sync with a source that keeps changing (docs/design/copies.md#following-a-source).
 *
 * The mirror works in rounds. The source reports which keys have changed, and each round reads their current values and
 * writes them to the target. Each read and its write finish before the next read starts, so an older value never
 * replaces a newer one, and a key can safely be reported any number of times.
 *
 * A copy into a target that may already have the keys compares their values, and writes only those that differ.
 *
 * A large collection is read in full after each change. To keep a busy collection from delaying all other keys, the
 * mirror copies all changed large collections in one round, and then skips them for a while. A round that skips a
 * changed large collection doesn't advance `applied`, the position up to which the target is up to date. Streams
 * whose consumer groups may have changed are read on the same schedule.
 */
import type { SlotRange } from '../../foundation/base/index.js';
import { GroupStreams, nameOf } from './group-streams.js';
import type { SourceEntry } from './copy-counts.js';
import type { KeyPage, Target } from './target.js';
import { isSameExpiry, unchangedKeys } from './same-contents.js';
import type { SourceLibraries } from './libraries.js';

/** While this many changed keys are waiting to be copied, the source pauses reading its feed of changes. */
const CHANGED_KEYS_MAX = 200_000;
const BATCH_KEYS_MIN = 16;
const BATCH_KEYS_MAX = 8000;
const BATCH_BYTES = 8 * 1024 * 1024;
const IDLE_MS = 20;
/** After copying large collections, wait this many times as long as the copy took before copying them again. */
const LARGE_PAUSE_FACTOR = 4;

/** A position in the source's stream of changes. */
export interface SourceProgress {
  /** JSON-serializable data that the source needs to resume from here. */
  readonly position: unknown;
  /**
   * Every write that the source had acknowledged by this time is before the position. In milliseconds since the epoch.
   */
  readonly completeAtMs: number;
}

export interface Source {
  /** Identifies the source to users and distinguishes it from other sources. Contains no secrets. */
  readonly name: string;
  /** About how many keys the first copy will have, if that is known. */
  readonly expectedKeys?: number;
  /**
   * The source's history (source-history.ts), or null before the first contact. `feed`, `read` and `libraries` reject
   * with `HistoryLost` once the source no longer continues it.
   */
  readonly history: string | null;
  /** Adopts the history of an earlier run. Rejects with `HistoryLost` if the source doesn't continue it. */
  continueFrom(history: string): Promise<void>;
  /**
   * Tells the mirror about every change since `position`. If some of those changes aren't available, the source makes
   * the mirror copy the keys that they may have affected. The promise never resolves. It rejects on a failure or when
   * the signal fires.
   */
  feed(mirror: Mirror, position: unknown, signal: AbortSignal): Promise<never>;
  /** Returns the keys' current values, in any order. */
  read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]>;
  /** Returns the current function libraries. */
  libraries(): Promise<SourceLibraries>;
  /** The position up to which all changes have been reported to the mirror. Null while that is unknown. */
  progress(): SourceProgress | null;
  /** Like `read`, but the value of a key that exists may be empty. For a source that can do this faster. */
  readExpiries?(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]>;
  /** By how much two reads of a key's expiry may differ. Default 0. */
  readonly expiryErrorMs?: number;
}

/** A promotion's check that the source takes no more writes. */
export interface FinalCheck {
  /** When the check began, on the clock of `SourceProgress.completeAtMs`. */
  readonly sinceMs: number;
  isWritten: boolean;
}

/** Iterates over keys page by page, and yields the size of each page. */
type Scan = AsyncGenerator<number>;

/**
 * Why keys are read. `groups` rereads streams that may have changed, and writes only those that have. `prune` deletes the
 * keys that the source doesn't have, and `expiries` copies those that the target lacks, or has with another expiry.
 */
type Purpose = 'change' | 'groups' | 'copy' | 'prune' | 'expiries';

export class Mirror {
  /** The target has everything before this position. Null until the initial copy is complete. */
  applied: SourceProgress | null = null;
  /**
   * Set while `quorate promote` is waiting. Large collections are then copied without pauses, and a source whose feed can
   * miss changes must compare what is in doubt before it reports later progress.
   */
  check: FinalCheck | null = null;
  /** The large collections, identified by `largeIdOf`. A key is large if its last read returned it in pieces. */
  private readonly large = new Set<string>();
  /** When large collections are next due to be copied, on the target's clock. */
  private largeDueMs = 0;
  private largeSpentMs = 0;
  /** Changed keys by database, as strings with one character per byte. */
  private changed = new Map<number, Set<string>>();
  private changedCount = 0;
  /** Null unless the source can't report which consumer groups have changed. */
  private groupStreams: GroupStreams | null = null;
  private areGroupsChanged = false;
  private readonly scans = new Map<string, Scan>();
  /** True once keys may be in flight to the target. */
  private hasRead = false;
  /** A key was deferred in this round, so the round doesn't count as progress. */
  private hasDeferred = false;
  private isCopyingLibraries = false;
  private librariesFailure: { readonly error: unknown } | null = null;
  private batchKeys = BATCH_KEYS_MIN;
  private lastWrite: Promise<void> | null = null;

  constructor(
    private readonly source: Source,
    readonly target: Target,
    private readonly sleep: (ms: number) => Promise<void>,
    private readonly beforeFirstWrite: () => Promise<void> = () => Promise.resolve(),
  ) {}

  get isFull(): boolean {
    return this.changedCount >= CHANGED_KEYS_MAX;
  }

  get isScanning(): boolean {
    return this.scans.size > 0;
  }

  /** Whether a final check that can still succeed had begun before this time. */
  isCheckingAt(atMs: number): boolean {
    return this.check !== null && !this.check.isWritten && atMs > this.check.sinceMs;
  }

  /** A client has written to the source, later than this time. The source's own expiries and evictions don't count. */
  onWritten(afterMs: number): void {
    if (this.check !== null && this.isCheckingAt(afterMs)) this.check.isWritten = true;
  }

  /** Returns whether the key is one that is being copied. */
  onChanged(database: number, key: Uint8Array): boolean {
    if (!this.target.wantsKey(database, key)) return false;
    const keys = this.changed.get(database) ?? new Set();
    this.changed.set(database, keys);
    this.changedCount -= keys.size;
    keys.add(nameOf(key));
    this.changedCount += keys.size;
    return true;
  }

  /**
   * Reports that any stream's consumer groups may have changed. A source that needs this must call it once before it
   * starts a copy, so that the mirror remembers the streams.
   */
  onGroupsChanged(): void {
    this.groupStreams ??= new GroupStreams();
    this.areGroupsChanged = true;
  }

  /** Marks a key that couldn't be read, so that it is retried in the next round. */
  defer(database: number, key: Uint8Array): void {
    this.hasDeferred = true;
    this.onChanged(database, key);
  }

  async untilNotFull(signal: AbortSignal): Promise<void> {
    while (this.isFull && !signal.aborted) await this.sleep(IDLE_MS);
  }

  /** Copies all these keys. If a copy with the same name is in progress, it starts over. */
  copy(name: string, pages: AsyncIterable<KeyPage>, purpose: 'copy' | 'expiries' = 'copy'): void {
    this.scans.set(`${purpose} ${name}`, this.scan(pages, purpose));
  }

  /**
   * Deletes the target's keys in these slots that the source doesn't have. Returns false, and skips the scan of the
   * target, if other writers also store keys there.
   */
  prune(slots: SlotRange): boolean {
    const { target } = this;
    // Keys that couldn't be copied aren't in the target, so a scan won't find them. Read them again to learn whether
    // the source has deleted them.
    for (const { database, key } of target.counts.skippedKeys()) this.onChanged(database, key);
    if (target.isExclusive && (this.hasRead || !target.isEmpty))
      this.scans.set(`prune ${slots.firstSlot}`, this.scan(target.keysIn(slots), 'prune'));
    return target.isExclusive;
  }

  /** Writes entries from a snapshot. The source must then report all changes made after that snapshot. */
  load(entries: readonly SourceEntry[]): Promise<void> {
    return this.inTurn(() => this.target.write(entries, false));
  }

  /** Runs `read` between two writes. The client would fail a write whose retry a later read of its key has overtaken. */
  betweenWrites(read: () => Promise<void>): Promise<void> {
    return new Promise(
      (resolve, reject) => void this.inTurn(() => read().then(resolve, reject)).catch(reject),
    );
  }

  /** Runs until the signal fires or something fails. */
  async run(signal: AbortSignal): Promise<never> {
    for (;;) {
      signal.throwIfAborted();
      if (this.librariesFailure !== null) throw this.librariesFailure.error;
      const { changed, changedCount } = this;
      const progress = this.source.progress();
      this.changed = new Map();
      this.changedCount = 0;
      this.hasDeferred = false;
      const isLargeDue = this.check !== null || this.target.nowMs >= this.largeDueMs;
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
        await this.transferGroups();
        this.largeDueMs = this.target.nowMs + LARGE_PAUSE_FACTOR * this.largeSpentMs;
        this.largeSpentMs = 0;
      } else this.hasDeferred ||= this.areGroupsChanged;
      await this.advanceScans(changedCount);
      if (this.isScanning) continue;
      if (!this.hasDeferred && progress !== null) void this.advanceTo(progress, signal);
      if (this.changedCount <= waiting) await this.sleep(IDLE_MS);
    }
  }

  /** Call this when the keys have reached `progress`. It copies the libraries too, while the next rounds continue. */
  private async advanceTo(progress: SourceProgress, signal: AbortSignal): Promise<void> {
    if (this.isCopyingLibraries) return;
    this.isCopyingLibraries = true;
    try {
      if (progress.completeAtMs !== this.applied?.completeAtMs) {
        const libraries = await this.source.libraries();
        signal.throwIfAborted();
        await this.target.writeLibraries(libraries);
      }
      signal.throwIfAborted();
      this.applied = progress;
      this.isCopyingLibraries = false;
    } catch (error) {
      this.librariesFailure = { error };
    }
  }

  /** Runs between reads, so every stream that was read before the groups changed is already known. */
  private async transferGroups(): Promise<void> {
    if (!this.areGroupsChanged) return;
    this.areGroupsChanged = false;
    const beganMs = this.target.nowMs;
    for (const page of this.groupStreams?.pages() ?? []) await this.transfer(page, 'groups');
    this.largeSpentMs += this.target.nowMs - beganMs;
  }

  /**
   * Advances each scan by about `keyCount` keys, the number of changed keys in this round, so that neither scans nor
   * changes starve.
   */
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

  private async *scan(pages: AsyncIterable<KeyPage>, purpose: 'copy' | 'prune' | 'expiries'): Scan {
    for await (const { database, keys } of pages) {
      const wanted = keys.filter((key) => this.target.wantsKey(database, key));
      await this.transfer({ database, keys: wanted }, purpose);
      yield keys.length;
    }
  }

  private async transfer({ database, keys }: KeyPage, purpose: Purpose): Promise<void> {
    const isCheck = purpose === 'prune' || purpose === 'expiries';
    const needsValues = !isCheck || this.source.readExpiries === undefined;
    for (let done = 0; done < keys.length;) {
      const batch = keys.slice(done, done + (needsValues ? this.batchKeys : BATCH_KEYS_MAX));
      done += batch.length;
      await this.inTurn(() => {
        this.hasRead = true;
        return isCheck ? this.checkBatch(database, batch, purpose) : this.copyBatch(database, batch, purpose);
      });
    }
  }

  private async copyBatch(database: number, keys: readonly Uint8Array[], purpose: Purpose): Promise<void> {
    const { source, target } = this;
    const beganMs = target.nowMs;
    const mayHaveKeys =
      purpose === 'copy' && target.isExclusive && !(target.wasEmpty && this.applied === null);
    const [entries, stored] = await Promise.all([
      this.read(database, keys),
      mayHaveKeys ? target.read(database, keys) : [],
    ]);
    const changed = this.groupStreams?.record(database, entries) ?? entries;
    const unchanged = mayHaveKeys ? unchangedKeys(entries, stored, source.expiryErrorMs ?? 0) : null;
    const due = purpose === 'groups' ? changed : entries.filter(({ key }) => unchanged?.has(key) !== true);
    await target.write(due, purpose !== 'copy');
    // The first copy counts all keys that the target has from the source.
    if (this.applied === null)
      for (const entry of entries) if (unchanged?.has(entry.key)) target.counts.add(entry);
    if (this.noteLarge(entries) && purpose === 'change') this.largeSpentMs += target.nowMs - beganMs;
  }

  private async checkBatch(database: number, keys: readonly Uint8Array[], purpose: Purpose): Promise<void> {
    const { source, target } = this;
    const [entries, expiries] = await Promise.all([
      source.readExpiries?.(database, keys) ?? this.read(database, keys),
      purpose === 'expiries' ? target.expiriesOf(database, keys) : null,
    ]);
    const missing = entries.filter(({ value }) => value === null);
    this.groupStreams?.record(database, missing);
    await target.write(missing, true);
    this.noteLarge(missing);
    for (const { key, value, expiresAtMs } of expiries === null ? [] : entries)
      if (value !== null && !isSameExpiry(expiresAtMs, expiries?.get(key) ?? NaN, source.expiryErrorMs ?? 0))
        this.defer(database, key);
  }

  /** Reads the keys' values, and adapts the size of the next batch to them. */
  private async read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    const entries = await this.source.read(database, keys);
    const bytes = entries.reduce((sum, { value }) => sum + (value?.length ?? 0), 1);
    const fitting = Math.ceil((keys.length * BATCH_BYTES) / bytes);
    this.batchKeys = Math.min(fitting, Math.max(this.batchKeys, 4 * keys.length), BATCH_KEYS_MAX);
    return entries;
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

  /** Runs writes one at a time. After a failure, nothing more is written. */
  private inTurn(work: () => Promise<void>): Promise<void> {
    return (this.lastWrite = (this.lastWrite ?? this.beforeFirstWrite()).then(work));
  }
}

function largeIdOf(database: number, key: Uint8Array): string {
  return `${database} ${nameOf(key)}`;
}

/** Runs the source, the mirror and `watch` concurrently, until one of them stops. */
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
