/**
 * The keys that a follower's unapplied entries may change. A read of other keys would return the same after those
 * entries, so it doesn't wait for their commit or for the follower's disk (docs/design/reads.md#reads-at-followers).
 *
 * Entries are examined only when a read needs them, and at most once while they stay unapplied.
 */
import { entryStampMs, type LogIndex, type Term, type ShardMs } from '../../../foundation/base/index.js';
import { EntryKind } from '../../raft/index.js';
import type { ReplicaContext } from '../replica-context.js';

/** A follower that has more to apply than this doesn't examine it. Its reads wait, or go to the leader. */
const ENTRIES_MAX = 256;
const BYTES_MAX = 1024 * 1024;
/** `lastWrites` is rebuilt once it has grown by this many keys, most of which have usually been applied by then. */
const ADDED_KEYS_MAX = 8192;

export class UnappliedWrites {
  /** The timestamp of the last examined entry. Another replica may already have expired the keys up to this time. */
  stampMs: ShardMs = 0;
  /** The index of the last examined entry that may change a key, by the key's lock. */
  private readonly lastWrites = new Map<number, LogIndex>();
  private keysMax = ADDED_KEYS_MAX;
  /** The last entry that may change any key, or that couldn't be examined. */
  private unknownIndex: LogIndex = 0;
  /** The last examined entry. Its term shows whether the examined entries are still in the log, and is 0 if not. */
  private index: LogIndex = 0;
  private term: Term = 0;

  constructor(private readonly replica: ReplicaContext) {}

  /** Examines the entries up to `lastIndex`. Call this before the other methods, and again after the log has changed. */
  examineUpTo(lastIndex: LogIndex): void {
    const { raft, reader, appliedIndex } = this.replica;
    // Above the commit index, the log may still have a former leader's entries in place of those that were committed.
    if (lastIndex > raft.commit && raft.termAt(lastIndex) !== raft.term) {
      this.unknownIndex = lastIndex;
      this.term = 0;
      return;
    }
    const isReplaced = this.term === 0 || raft.termAt(this.index) !== this.term;
    const isRestarted = this.index <= appliedIndex || isReplaced || this.lastWrites.size > this.keysMax;
    if (isRestarted) this.restart();
    let bytes = 0;
    while (this.index < lastIndex) {
      const entry = lastIndex - appliedIndex > ENTRIES_MAX ? null : raft.recentEntry(++this.index);
      bytes += entry?.data.length ?? 0;
      if (entry === null || bytes > BYTES_MAX) this.unknownIndex = this.index = lastIndex;
      else if (entry.kind === EntryKind.normal) {
        this.stampMs = Math.max(this.stampMs, entryStampMs(entry.data));
        if (!reader.visitChangedKeys(entry.data, this.addKey)) this.unknownIndex = this.index;
      }
    }
    this.term = raft.termAt(this.index);
    if (isRestarted) this.keysMax = this.lastWrites.size + ADDED_KEYS_MAX;
  }

  /** Whether an examined entry that isn't applied yet may change any key. */
  get mayChangeAll(): boolean {
    return this.unknownIndex > this.replica.appliedIndex;
  }

  /** Whether an examined entry that isn't applied yet may change the result of the read `bytes[start, end)`. */
  mayChange(bytes: Uint8Array, start: number, end: number): boolean {
    if (this.mayChangeAll) return true;
    const { reader, appliedIndex } = this.replica;
    const locks = reader.keysOfRead(bytes, start, end);
    if (locks === null || locks.length === 0) return true;
    for (const lock of locks) if ((this.lastWrites.get(lock) ?? 0) > appliedIndex) return true;
    return false;
  }

  private restart(): void {
    if (this.lastWrites.size > 0) this.lastWrites.clear();
    this.index = this.replica.appliedIndex;
    this.unknownIndex = this.stampMs = 0;
  }

  private readonly addKey = (lock: number): void => {
    this.lastWrites.set(lock, this.index);
  };
}
