/** Tracks the replicas that read their checkpoint or replay their log (docs/design/storage.md#restarts). */
import type { GroupId, LoadProgress, LogIndex, MonoMs } from '../../foundation/base/index.js';
import type { Replica } from '../group/index.js';
import type { Clock } from '../../foundation/ports/index.js';

/**
 * Loading postpones checkpoints for at most this long. A node that is killed before the end of every replay would
 * otherwise never save its progress, while its log kept growing.
 */
const POSTPONED_MS_MAX = 60_000;

type Replaying = Pick<Replica, 'group' | 'appliedIndex' | 'halt' | 'suspect'> & {
  readonly raft: { readonly commit: LogIndex };
};

interface GroupLoad {
  /** The size of the checkpoint. Null until its file has been opened. */
  fileBytes: number | null;
  readBytes: number;
  readonly logBytes: number;
  /** Null while the checkpoint is being read. */
  replay: { readonly replica: Replaying; readonly from: LogIndex; readonly to: LogIndex } | null;
}

export class LocalLoading {
  /** When the current load began. */
  sinceMs: MonoMs = 0;
  private readonly groups = new Map<GroupId, GroupLoad>();
  /** The groups of the current load that have finished. */
  private finished = { count: 0, fileBytes: 0, logBytes: 0 };

  constructor(private readonly clock: Pick<Clock, 'monoMs'>) {}

  /** The group is about to be loaded. `logBytes` of its log follow its checkpoint, if it has one. */
  expect(group: GroupId, hasCheckpoint: boolean, logBytes: number): void {
    if (this.groups.size === 0) {
      this.sinceMs = this.clock.monoMs();
      this.finished = { count: 0, fileBytes: 0, logBytes: 0 };
    }
    this.groups.set(group, { fileBytes: hasCheckpoint ? null : 0, readBytes: 0, logBytes, replay: null });
  }

  onRead(group: GroupId, readBytes: number, fileBytes: number): void {
    const load = this.groups.get(group);
    if (load !== undefined) Object.assign(load, { readBytes, fileBytes });
  }

  /**
   * The checkpoint has been read. The replica now applies the entries that its log knows to be committed. Later entries
   * don't count, so that a follower that never catches up still writes checkpoints, and its log stays bounded.
   */
  onStarted(replica: Replaying): void {
    const load = this.groups.get(replica.group);
    if (load === undefined) return;
    load.readBytes = load.fileBytes ??= 0;
    load.replay = { replica, from: replica.appliedIndex, to: replica.raft.commit };
    this.endIfReplayed(replica.group, load);
  }

  forget(group: GroupId): void {
    this.groups.delete(group);
  }

  get postponesCheckpoints(): boolean {
    return this.isActive() && this.clock.monoMs() - this.sinceMs < POSTPONED_MS_MAX;
  }

  /** Returns null if nothing is being loaded. */
  progress(): LoadProgress | null {
    if (!this.isActive()) return null;
    let { count: openedCount, fileBytes, logBytes } = this.finished;
    let loadedBytes = fileBytes + logBytes;
    let unopenedCount = 0;
    for (const load of this.groups.values()) {
      if (load.fileBytes === null) unopenedCount++;
      else openedCount++;
      fileBytes += load.fileBytes ?? 0;
      logBytes += load.logBytes;
      loadedBytes += load.readBytes + Math.floor(load.logBytes * replayedShare(load));
    }
    // Shards have about the same size.
    const totalBytes = fileBytes + logBytes + Math.round((unopenedCount * fileBytes) / (openedCount || 1));
    const msPerByte = (this.clock.monoMs() - this.sinceMs) / loadedBytes;
    const leftSeconds = Math.max(1, Math.ceil((msPerByte * (totalBytes - loadedBytes)) / 1000));
    return { loadedBytes, totalBytes, leftSeconds: loadedBytes === 0 ? 0 : leftSeconds };
  }

  private isActive(): boolean {
    for (const [group, load] of this.groups) if (!this.endIfReplayed(group, load)) return true;
    return false;
  }

  private endIfReplayed(group: GroupId, load: GroupLoad): boolean {
    if (replayedShare(load) < 1) return false;
    this.groups.delete(group);
    this.finished.count++;
    this.finished.fileBytes += load.readBytes;
    this.finished.logBytes += load.logBytes;
    return true;
  }
}

function replayedShare({ replay }: GroupLoad): number {
  if (replay === null) return 0;
  const { replica, from, to } = replay;
  if (replica.appliedIndex >= to || replica.halt !== null || replica.suspect !== null) return 1;
  return (replica.appliedIndex - from) / (to - from);
}
