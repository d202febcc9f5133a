/**
 * Names checkpoint files and tracks which of them must not be deleted yet:
 *
 * - files that are being streamed (reference counted), written or received
 * - files that aren't recorded in the log yet
 * - partially received files whose transfer may resume
 */
import {
  assert,
  type GroupId,
  type LogIndex,
  type MonoMs,
  type Term,
} from '../../../foundation/base/index.js';
import type { CheckpointPointer, TransferIdentity } from '../api.js';

const NAME = /^(\d{1,16})-(\d{1,16})\.ckpt$/;

export function checkpointName(index: LogIndex, term: Term): string {
  return `${index}-${term}.ckpt`;
}

/** Returns the log index in a checkpoint's file name, or null for any other name. */
function indexOfName(name: string): LogIndex | null {
  const match = NAME.exec(name);
  return match ? Number(match[1]) : null;
}

export class CheckpointsInUse {
  private readonly streams = new Map<string, number>();
  private readonly temporary = new Set<string>();
  private readonly unrecorded = new Set<string>();
  /** Files that are to be deleted once their last stream ends. */
  private readonly discarded = new Set<string>();
  private temporaryCount = 0;
  readonly partials = new PartialFiles();

  constructor(private readonly root: string) {}

  directory(group: GroupId): string {
    return `${this.root}/g${group}`;
  }

  /** Returns a temporary file name for a writer. It can't be mistaken for a checkpoint's name. */
  beginTemporary(group: GroupId): string {
    const name = `tmp-${++this.temporaryCount}`;
    this.temporary.add(`${group}/${name}`);
    return name;
  }

  endTemporary(group: GroupId, name: string): void {
    this.temporary.delete(`${group}/${name}`);
  }

  /**
   * Call this before a file gets its final name. The file is then protected from deletion until a checkpoint at least
   * as new has been recorded.
   */
  beginFile(group: GroupId, file: string): void {
    this.unrecorded.add(`${group}/${file}`);
    this.discarded.delete(`${group}/${file}`);
  }

  /** Returns whether the file can be deleted now. Otherwise, `release` says when. */
  discard(group: GroupId, file: string): boolean {
    const path = `${group}/${file}`;
    this.unrecorded.delete(path);
    if (this.streams.has(path)) this.discarded.add(path);
    return !this.streams.has(path);
  }

  /** Whether any of the group's files is being written or received. */
  isBusy(group: GroupId): boolean {
    return this.partials.isInUse(group) || [...this.temporary].some((path) => path.startsWith(`${group}/`));
  }

  /** Called when the group is removed. None of its files will be recorded, and none of its transfers will resume. */
  forget(group: GroupId): void {
    this.partials.forget(group);
    for (const path of this.unrecorded) if (path.startsWith(`${group}/`)) this.unrecorded.delete(path);
  }

  acquire(group: GroupId, file: string): void {
    const path = `${group}/${file}`;
    this.streams.set(path, (this.streams.get(path) ?? 0) + 1);
  }

  /** Returns whether the file was discarded, and can be deleted now. */
  release(group: GroupId, file: string): boolean {
    const path = `${group}/${file}`;
    const count = this.streams.get(path) ?? 0;
    assert(count > 0, `checkpoint ${path} was released more often than it was opened`);
    if (count === 1) this.streams.delete(path);
    else this.streams.set(path, count - 1);
    return count === 1 && this.discarded.delete(path);
  }

  /** Returns the files in a group's directory that can be deleted, given that `keep` lists all recorded checkpoints. */
  deletable(
    group: GroupId,
    names: readonly string[],
    keep: readonly CheckpointPointer[],
    nowMs: MonoMs,
  ): string[] {
    const kept = new Set(keep.map((pointer) => pointer.file));
    const newest = keep.reduce((max, pointer) => Math.max(max, pointer.index), -1);
    const reach = keep.length === 0 ? Infinity : newest;
    this.forgetUpTo(group, newest);
    return names.filter((name) => {
      const path = `${group}/${name}`;
      // If no checkpoint is recorded yet, keep every checkpoint file, because the replica may be about to record one.
      if (kept.has(name) || (keep.length === 0 && indexOfName(name) !== null)) return false;
      if (this.temporary.has(path) || this.streams.has(path)) return false;
      if (this.partials.keeps(group, name, reach, nowMs)) return false;
      return !this.unrecorded.has(path);
    });
  }

  /** See `CheckpointStore.findOldest`. A file that is being written is newer than the recorded checkpoints. */
  oldestIndex(group: GroupId, names: readonly string[]): LogIndex {
    const others = names.filter((name) => !this.temporary.has(`${group}/${name}`));
    return Math.min(...others.map((name) => indexOfName(name) ?? indexOfPartial(name) ?? 0));
  }

  /** Stops protecting unrecorded files that aren't newer than the newest recorded checkpoint. */
  private forgetUpTo(group: GroupId, newest: LogIndex): void {
    for (const path of this.unrecorded) {
      const [owner, name = ''] = path.split('/');
      if (Number(owner) === group && (indexOfName(name) ?? 0) <= newest) this.unrecorded.delete(path);
    }
  }
}

// Tracks partially received files, which are named `part-FROM-INDEX-TERM-BYTES-CRC` after the sending replica and the
// checkpoint's log index, term, size and CRC. Each group has at most one. A node keeps up to `COUNT_MAX` idle partial
// files, each for `AGE_MS`. The caller is responsible for deleting the files.

const COUNT_MAX = 16;
const AGE_MS = 15 * 60_000;
const PARTIAL_NAME = /^part-\d{1,10}-(\d{1,16})-\d{1,16}-\d{1,16}-[0-9a-f]{8}$/;

export function partialName(transfer: TransferIdentity): string {
  const { from, index, term, bytes, crc } = transfer;
  return `part-${from}-${index}-${term}-${bytes}-${crc.toString(16).padStart(8, '0')}`;
}

/** Returns the log index in a partial file's name, or null for any other name. */
function indexOfPartial(name: string): LogIndex | null {
  const match = PARTIAL_NAME.exec(name);
  return match === null ? null : Number(match[1]);
}

interface Partial {
  readonly name: string;
  inUse: boolean;
  /** When the file's transfer was interrupted. */
  sinceMs: MonoMs;
}

export interface PartialFile {
  readonly group: GroupId;
  readonly name: string;
}

class PartialFiles {
  private readonly byGroup = new Map<GroupId, Partial>();

  isInUse(group: GroupId): boolean {
    return this.byGroup.get(group)?.inUse === true;
  }

  /**
   * Called when a transfer for the group starts or resumes. Returns any partial file from a different transfer, which
   * the caller must delete.
   */
  use(group: GroupId, name: string): PartialFile | null {
    const old = this.byGroup.get(group);
    this.byGroup.set(group, { name, inUse: true, sinceMs: 0 });
    return old !== undefined && old.name !== name ? { group, name: old.name } : null;
  }

  /**
   * Called when a transfer is interrupted. If there are too many partial files, returns the oldest for the caller to
   * delete.
   */
  keep(group: GroupId, nowMs: MonoMs): PartialFile | null {
    const partial = this.byGroup.get(group);
    if (partial === undefined) return null;
    partial.inUse = false;
    partial.sinceMs = nowMs;
    const idle = [...this.byGroup].filter(([, p]) => !p.inUse);
    if (idle.length <= COUNT_MAX) return null;
    const [oldGroup, oldest] = idle.reduce((a, b) => (b[1].sinceMs < a[1].sinceMs ? b : a));
    this.byGroup.delete(oldGroup);
    return { group: oldGroup, name: oldest.name };
  }

  /** The file was renamed or deleted. */
  forget(group: GroupId): void {
    this.byGroup.delete(group);
  }

  /** Removes and returns the files that are too old. The caller must delete them. */
  takeOld(nowMs: MonoMs): PartialFile[] {
    const old = [...this.byGroup].filter(([, p]) => !p.inUse && nowMs - p.sinceMs > AGE_MS);
    for (const [group] of old) this.byGroup.delete(group);
    return old.map(([group, { name }]) => ({ group, name }));
  }

  /**
   * Whether to keep a partial file found in a group's directory. `newest` is the index of the newest checkpoint. A file
   * from before the last restart is treated as if its transfer had just been interrupted.
   */
  keeps(group: GroupId, name: string, newest: LogIndex, nowMs: MonoMs): boolean {
    const index = indexOfPartial(name);
    if (index === null) return false;
    const known = this.byGroup.get(group);
    if (known?.name === name && known.inUse) return true;
    if (known !== undefined && known.name !== name) return false;
    if (index <= newest || (known === undefined && this.byGroup.size >= COUNT_MAX)) {
      this.byGroup.delete(group);
      return false;
    }
    if (known === undefined) this.byGroup.set(group, { name, inUse: false, sinceMs: nowMs });
    return true;
  }
}
