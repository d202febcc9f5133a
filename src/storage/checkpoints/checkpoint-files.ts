/**
 * Names of checkpoint files, and which of them must not be deleted now: those that are being streamed (counted) or
 * written or received, those that have no record yet, and partly received ones whose transfer may be resumed.
 */
import { assert, type GroupId, type LogIndex, type MonoMs, type Term } from '../../base/index.js';
import type { CheckpointPointer, TransferIdentity } from '../api.js';

const NAME = /^(\d{1,16})-(\d{1,16})\.ckpt$/;

export function checkpointName(index: LogIndex, term: Term): string {
  return `${index}-${term}.ckpt`;
}

/** The log index in a checkpoint's file name; null for any other name. */
function indexOfName(name: string): LogIndex | null {
  const match = NAME.exec(name);
  return match ? Number(match[1]) : null;
}

export class CheckpointsInUse {
  private readonly streams = new Map<string, number>();
  private readonly temporary = new Set<string>();
  private readonly unrecorded = new Set<string>();
  private temporaryCount = 0;
  readonly partials = new PartialFiles();

  constructor(private readonly root: string) {}

  folder(group: GroupId): string {
    return `${this.root}/g${group}`;
  }

  /** Returns a temporary name for a writer. It never looks like that of a checkpoint. */
  beginTemporary(group: GroupId): string {
    const name = `tmp-${++this.temporaryCount}`;
    this.temporary.add(`${group}/${name}`);
    return name;
  }

  endTemporary(group: GroupId, name: string): void {
    this.temporary.delete(`${group}/${name}`);
  }

  /** The file may get its final name from now on. It must not be deleted before a newer one has its record. */
  beginFile(group: GroupId, file: string): void {
    this.unrecorded.add(`${group}/${file}`);
  }

  /** Whether a file of the group is being written or received. */
  isBusy(group: GroupId): boolean {
    return this.partials.isInUse(group) || [...this.temporary].some((path) => path.startsWith(`${group}/`));
  }

  /** The group was removed: no records of its files will be saved, and no transfers resumed. */
  forget(group: GroupId): void {
    this.partials.forget(group);
    for (const path of this.unrecorded) if (path.startsWith(`${group}/`)) this.unrecorded.delete(path);
  }

  acquire(group: GroupId, file: string): void {
    const path = `${group}/${file}`;
    this.streams.set(path, (this.streams.get(path) ?? 0) + 1);
  }

  release(group: GroupId, file: string): void {
    const path = `${group}/${file}`;
    const count = this.streams.get(path) ?? 0;
    assert(count > 0, `checkpoint ${path} released more often than opened`);
    if (count === 1) this.streams.delete(path);
    else this.streams.set(path, count - 1);
  }

  /** The files in a group's folder that may be deleted when `keep` are all checkpoints with records. */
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
      // A replica without a checkpoint may just be getting its first one.
      if (kept.has(name) || (keep.length === 0 && indexOfName(name) !== null)) return false;
      if (this.temporary.has(path) || this.streams.has(path)) return false;
      if (this.partials.keeps(group, name, reach, nowMs)) return false;
      return !this.unrecorded.has(path);
    });
  }

  /** Files that are not newer than all checkpoints with records need no protection. */
  private forgetUpTo(group: GroupId, newest: LogIndex): void {
    for (const path of this.unrecorded) {
      const [owner, name = ''] = path.split('/');
      if (Number(owner) === group && (indexOfName(name) ?? 0) <= newest) this.unrecorded.delete(path);
    }
  }
}

// Keeps track of partly received files: `part-FROM-INDEX-TERM-BYTES-CRC`. The name identifies the file that is being
// received (the sender's replica, log index and term, size and CRC). There is at most one for each group, and
// `COUNT_MAX` on a node without a running transfer, each kept for `AGE_MS`. The caller deletes the files.

const COUNT_MAX = 16;
const AGE_MS = 15 * 60_000;
const PARTIAL_NAME = /^part-\d{1,10}-(\d{1,16})-\d{1,16}-\d{1,16}-[0-9a-f]{8}$/;

export function partialName(transfer: TransferIdentity): string {
  const { from, index, term, bytes, crc } = transfer;
  return `part-${from}-${index}-${term}-${bytes}-${crc.toString(16).padStart(8, '0')}`;
}

/** The log index in a partial file's name; null for any other name. */
function indexOfPartial(name: string): LogIndex | null {
  const match = PARTIAL_NAME.exec(name);
  return match === null ? null : Number(match[1]);
}

interface Partial {
  readonly name: string;
  inUse: boolean;
  /** Time at which its transfer was interrupted. */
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
   * A transfer of the group begins or is resumed. Returns the partial file of another transfer, which must be
   * deleted.
   */
  use(group: GroupId, name: string): PartialFile | null {
    const old = this.byGroup.get(group);
    this.byGroup.set(group, { name, inUse: true, sinceMs: 0 });
    return old !== undefined && old.name !== name ? { group, name: old.name } : null;
  }

  /** The transfer was interrupted. Returns the oldest partial file if there are too many; it must be deleted. */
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

  /** Removes and returns the files that are too old; they must be deleted. */
  takeOld(nowMs: MonoMs): PartialFile[] {
    const old = [...this.byGroup].filter(([, p]) => !p.inUse && nowMs - p.sinceMs > AGE_MS);
    for (const [group] of old) this.byGroup.delete(group);
    return old.map(([group, { name }]) => ({ group, name }));
  }

  /**
   * Whether to keep a partial file that was found in a group's folder, when `newest` is the index of the newest
   * checkpoint. A file from before the last start is treated as if its transfer had been interrupted now.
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
