/**
 * Serves the local replicas' committed entries to backups, and retains the entries that backups haven't read yet
 * (docs/design/copies.md#backups-and-the-archive).
 */
import {
  APPENDED_ENTRY_BYTES_MAX,
  ByteWriter,
  EMPTY_BYTES,
  META_GROUP,
  type GroupId,
  type LogIndex,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { ENTRY_RECORD_HEAD_BYTES, putEntryRecord } from '../../../replication/codec/index.js';
import type { Replica } from '../../../replication/group/index.js';
import type { Host } from '../../../replication/host/index.js';
import type { Clock, ControlMethods, KeptLog } from '../../../foundation/ports/index.js';
import { EntryKind, type Entry } from '../../../replication/raft/index.js';
import type { Replied } from '../../../cluster/membership/index.js';

const PAGE_BYTES = 512 * 1024;
const KEEP_MS = 300_000;
/**
 * Maximum number of readers (backups for which entries are retained). If there are more, the reader that has been
 * silent the longest is dropped, because its backup command was most likely killed.
 */
const READERS_MAX = 16;
const LARGE_ENTRY_KEPT_MS = 10_000;
const REVIEW_MS = 1000;

type Request = ControlMethods['backupLog']['request'];
type Page = ControlMethods['backupLog']['response'];

const GONE: Page = { isGone: true, records: EMPTY_BYTES, after: { index: 0, term: 0 }, offset: 0 };

export interface LogReadsDeps {
  readonly host: Host;
  readonly clock: Clock;
  readonly hasRoomFor: (bytes: number) => boolean;
}

export class LogReads {
  private readonly readers = new Map<string, { logs: readonly KeptLog[]; untilMs: MonoMs }>();
  private keptShards: readonly GroupId[] = [];
  private reviewedAtMs: MonoMs = 0;
  /**
   * Caches entries that span several pages, so that each is read from disk only once. The cache's total size is limited
   * to the size of the largest possible entry.
   */
  private readonly large = new Map<Replica, { entry: Entry; untilMs: MonoMs }>();

  constructor(private readonly deps: LogReadsDeps) {}

  /**
   * Reads a page of the entries between two log positions. Any replica that has both positions can serve them, because
   * Raft's log matching property guarantees the same entries in between.
   */
  read(replica: Replica, request: Request, reply: Replied<'backupLog'>): void {
    const { host } = this.deps;
    const { group, raft } = replica;
    const { after, until } = request;
    if (after.index >= until.index || after.term === 0 || until.term === 0)
      return reply(
        { code: 'INVALID_ARGUMENT', message: 'there are no entries between these positions' },
        null,
      );
    // After `shard recover`, the entry at `until` may be lost permanently. If a leader of a later term lacks that
    // entry, report it as gone instead of reporting that the replica is behind.
    const isLost = replica.serves && raft.term > until.term && raft.termAt(until.index) !== until.term;
    if (replica.appliedIndex < until.index && !isLost)
      return reply({ code: 'UNAVAILABLE', message: `shard ${group} is behind on node ${host.nodeId}` }, null);
    if (raft.termAt(after.index) !== after.term || raft.termAt(until.index) !== until.term)
      return reply(null, GONE);
    const respond = (entries: readonly Entry[]): void => {
      const page = pageOf(entries, request);
      const [entry] = entries;
      this.large.delete(replica);
      if (entry !== undefined && page.offset > 0) this.keepLarge(replica, entry);
      reply(null, page);
    };
    const large = this.large.get(replica)?.entry;
    if (large?.index === after.index + 1) return respond([large]);
    host.store.fetch(group, after.index + 1, until.index + 1, PAGE_BYTES, (error, entries) => {
      if (error !== null)
        reply({ code: 'UNAVAILABLE', message: `can't read shard ${group}'s log: ${error.message}` }, null);
      else if (entries === null) reply(null, GONE);
      else respond(entries);
    });
  }

  keep({ reader, logs }: ControlMethods['backupKeep']['request'], reply: Replied<'backupKeep'>): void {
    const { readers } = this;
    const nowMs = this.deps.clock.monoMs();
    readers.delete(reader);
    if (logs.length > 0) readers.set(reader, { logs, untilMs: nowMs + KEEP_MS });
    const [oldest = ''] = readers.keys();
    if (readers.size > READERS_MAX) readers.delete(oldest);
    this.review(nowMs);
    reply(null, {});
  }

  poll(nowMs: MonoMs): void {
    for (const [replica, { untilMs }] of this.large) if (nowMs > untilMs) this.large.delete(replica);
    if (this.readers.size > 0 && nowMs - this.reviewedAtMs >= REVIEW_MS) this.review(nowMs);
  }

  private keepLarge(replica: Replica, entry: Entry): void {
    const bytes = [...this.large.values()].reduce(
      (sum, kept) => sum + kept.entry.data.length,
      entry.data.length,
    );
    if (bytes <= APPENDED_ENTRY_BYTES_MAX)
      this.large.set(replica, { entry, untilMs: this.deps.clock.monoMs() + LARGE_ENTRY_KEPT_MS });
  }

  /**
   * Sets which entries each replica retains. If the logs that backups still need grow larger than the free disk space,
   * the replicas stop retaining entries for backups.
   */
  private review(nowMs: MonoMs): void {
    const { host, hasRoomFor } = this.deps;
    this.reviewedAtMs = nowMs;
    const kept = new Map<GroupId, LogIndex>();
    for (const [reader, { logs, untilMs }] of this.readers) {
      if (nowMs > untilMs) this.readers.delete(reader);
      else for (const { shard, after } of logs) kept.set(shard, Math.min(after, kept.get(shard) ?? Infinity));
    }
    kept.delete(META_GROUP);
    if (!hasRoomFor([...kept.keys()].reduce((sum, shard) => sum + host.store.logBytes(shard), 0)))
      kept.clear();
    for (const shard of new Set([...this.keptShards, ...kept.keys()]))
      host.replica(shard)?.checkpoints.keepLogAfter(kept.get(shard) ?? Infinity);
    this.keptShards = [...kept.keys()];
  }
}

/** Returns whole records, or a piece of the first record if it doesn't fit in a page. */
function pageOf(entries: readonly Entry[], { after, offset }: Request): Page {
  const w = new ByteWriter(4096);
  let last = after;
  for (const { index, term, kind, data: stored } of entries) {
    const data = kind === EntryKind.normal ? stored : EMPTY_BYTES;
    if (offset === 0 && w.length + ENTRY_RECORD_HEAD_BYTES + data.length <= PAGE_BYTES) {
      putEntryRecord(w, index, term, data);
      last = { index, term };
      continue;
    }
    if (w.length > 0) break;
    const start = Math.max(0, offset - ENTRY_RECORD_HEAD_BYTES);
    const end = Math.min(data.length, start + PAGE_BYTES);
    if (offset === 0) putEntryRecord(w, index, term, data, end);
    else w.bytes(data.subarray(start, end));
    const isWhole = end === data.length;
    return {
      isGone: false,
      records: w.view(),
      after: isWhole ? { index, term } : after,
      offset: isWhole ? 0 : ENTRY_RECORD_HEAD_BYTES + end,
    };
  }
  return { isGone: false, records: w.view(), after: last, offset: 0 };
}
