/**
 * Names of checkpoint files, and which of them must not be deleted now: those that are being streamed (counted) or
 * written or received, those that have no record yet, and partly received ones whose transfer may be resumed.
 */
import { assert, type GroupId, type LogIndex, type MonoMs, type Term } from '../../base/index.js';
import type { CheckpointPointer } from '../api.js';
import { PartialFiles } from './partial-files.js';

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
