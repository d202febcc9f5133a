/** Answers the calls of `quorate backup create`, and tells of the last backup in metrics (docs/decisions/0055-backups.md). */
import {
  ByteWriter,
  EMPTY_BYTES,
  META_GROUP,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type WallMs,
} from '../../base/index.js';
import { NO_VALUE, putKeyRecord, KeyRecordKind, viewOfPiece } from '../../codec/index.js';
import type { FeedReader, Replica } from '../../group/index.js';
import type { Host } from '../../host/index.js';
import {
  EventKind,
  FEED_START,
  FeedEvents,
  Item,
  readPiece,
  STRING_TYPE,
  type FeedPosition,
} from '../../kv/index.js';
import {
  HOLD_PREFIX,
  LEADERS_BY_LOAD_ENTRY,
  shardWithId,
  placementsOf,
  SETTING_VALUE_MAX,
  type MetaState,
} from '../../meta/index.js';
import type {
  BackupStatus,
  Clock,
  ControlFailure,
  ControlMethods,
  LastBackup,
  Timers,
} from '../../ports/index.js';
import { clusterSettingsOf } from '../../settings/index.js';
import type { CheckpointStore, CheckpointStream } from '../../storage/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import { leadingMetaReplica, type MetaClient } from '../cluster/meta-client.js';
import { noLeaderOf, type Answered } from '../cluster/node-calls.js';
import { catchUp } from './replica-commands.js';
import { backupStatusOf, LAST_BACKUP_ENTRY, lastBackupOf, RESTORE_ENTRY, restoreOf } from './stored-state.js';

export interface BackupServiceDeps extends ShardCutsDeps {
  readonly host: Host;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly metrics: MetricsRegistry;
}

export class BackupService {
  readonly cuts: ShardCuts;

  constructor(private readonly deps: BackupServiceDeps) {
    const { metrics, view, clock } = deps;
    this.cuts = new ShardCuts(deps);
    const status = (): BackupStatus => backupStatusOf(view.state, clock.wallMs());
    metrics.gaugeValue(
      'backup_last_success_timestamp_seconds',
      'When the last whole backup of the cluster began, in seconds since 1970; 0: there was none',
      () => (status().last?.beganMs ?? 0) / 1000,
    );
    metrics.gaugeValue(
      'backup_age_limit_seconds',
      'The age from which the last backup counts as old (`backup.ageMsMax`); 0: no backup is expected',
      () => status().ageMsMax / 1000,
    );
  }

  readMeta(reply: Answered<'backupMeta'>): void {
    const { host, view, meta, clock } = this.deps;
    const replica = leadingMetaReplica(host, view);
    if (replica === null) return reply(noLeaderOf(META_GROUP), null);
    meta.read((failure, result) => {
      const refusal = result === null ? failure : refusalWhileIncomplete(result.state);
      if (result === null || refusal !== null) return reply(refusal, null);
      const { clusterId, clusterVersion, settings, users } = result.state;
      const content = {
        settings: settings.filter(
          ({ name }) =>
            name !== LEADERS_BY_LOAD_ENTRY &&
            name !== LAST_BACKUP_ENTRY &&
            name !== RESTORE_ENTRY &&
            !name.startsWith(HOLD_PREFIX),
        ),
        users: users?.table ?? EMPTY_BYTES,
        placements: placementsOf(result.state).list,
      };
      reply(null, { clusterId, clusterVersion, index: replica.appliedIndex, nowMs: clock.wallMs(), content });
    });
  }

  cut(request: ControlMethods['backupCut']['request'], reply: Answered<'backupCut'>): void {
    const replica = this.replicaFor(request);
    if ('code' in replica) reply(replica, null);
    else reply(null, { cut: this.cuts.begin(replica) });
  }

  changes(request: ControlMethods['backupChanges']['request'], reply: Answered<'backupChanges'>): void {
    const { timers, clock } = this.deps;
    const replica = this.replicaFor(request);
    if ('code' in replica) return reply(replica, null);
    catchUp(replica, timers, (failure) => {
      if (failure !== null) reply(failure, null);
      else replica.betweenEntries(() => reply(null, readChanges(replica, request.after, clock.wallMs())));
    });
  }

  record({ id, target, beganMs, everyMs }: LastBackup, reply: Answered<'backupDone'>): void {
    const { host, view, meta, clock } = this.deps;
    if (leadingMetaReplica(host, view) === null) return reply(noLeaderOf(META_GROUP), null);
    const knownMs = lastBackupOf(view.state)?.beganMs ?? 0;
    // A time in the future comes from a wrong clock, and must not hide later backups.
    if (knownMs > beganMs && knownMs <= clock.wallMs()) return reply(null, {});
    const value = JSON.stringify({ id, target, beganMs, everyMs });
    if (value.length > SETTING_VALUE_MAX)
      return reply({ code: 'INVALID_ARGUMENT', message: 'the name of the target is too long' }, null);
    meta.set(LAST_BACKUP_ENTRY, value, (failure, result) => {
      if (result !== null) view.update(result.state);
      reply(failure, result && {});
    });
  }

  private replicaFor({ clusterId, shard }: { clusterId: string; shard: GroupId }): Replica | ControlFailure {
    const { host, view } = this.deps;
    if (clusterId !== view.state.clusterId)
      return { code: 'WRONG_CLUSTER', message: `this node belongs to cluster ${view.state.clusterId}` };
    const replica = shard === META_GROUP ? null : host.replica(shard);
    if (replica?.servesAnyReads === true)
      return refusalWhileIncomplete(view.state) ?? refusalWhileUnsettled(view.state, replica) ?? replica;
    return { code: 'SHARD_NOT_LOCAL', message: `node ${host.nodeId} does not serve shard ${shard}` };
  }
}

/** A backup of half of the keys would look like a whole one. */
function refusalWhileIncomplete(state: MetaState): ControlFailure | null {
  if (restoreOf(state)?.closesCluster === true)
    return { code: 'REFUSED', message: 'the cluster is being restored, and has only some of its keys' };
  const { readOnly, copiedUpToMs } = clusterSettingsOf(state);
  if (readOnly === null || readOnly.writer === 0 || copiedUpToMs > 0) return null;
  return {
    code: 'REFUSED',
    message: `the cluster is being filled, and has only some of its keys: ${readOnly.reason}`,
  };
}

/** No hand-over runs during a backup, but a replica may be behind, or may have been recovered to a state within one. */
function refusalWhileUnsettled(
  state: MetaState,
  { group, machine: { memory } }: Replica,
): ControlFailure | null {
  const isBehind = (memory?.ownership.epoch ?? 0) < (shardWithId(state, group)?.epoch ?? 0);
  if (!isBehind && memory?.isDroppingStrays !== true) return null;
  return { code: 'UNAVAILABLE', message: `shard ${group} has not finished its last hand-over on this node` };
}

const PAGE_BYTES = 256 * 1024;
const IDLE_MS_MAX = 300_000;
/** Beyond this the oldest one is given up: most likely its command was killed. */
const CUTS_MAX = 16;

const NOT_READY: ControlMethods['backupRead']['response'] = {
  isReady: false,
  ...{ index: 0, term: 0, timeMs: 0, fileBytes: 0, crc: 0, dataBytes: 0 },
  page: new Uint8Array(0),
};

interface Cut {
  usedAtMs: MonoMs;
  timeMs: WallMs;
  dataBytes: number;
  /** Both are null while the checkpoint is being written. */
  stream: CheckpointStream | null;
  failure: ControlFailure | null;
}

export interface ShardCutsDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly checkpointStore: CheckpointStore;
  readonly hasRoomFor: (bytes: number) => boolean;
  /** Grows with every start of the node, so that the id of a cut is not used again. */
  readonly bootNumber: number;
}

/**
 * The checkpoints that backups are reading from this node. Each file stays open, and so on disk, until its last page was read or
 * nobody has asked for a while. So a slow target costs the node no memory.
 */
class ShardCuts {
  private readonly cuts = new Map<number, Cut>();
  private lastId: number;

  constructor(private readonly deps: ShardCutsDeps) {
    this.lastId = deps.bootNumber * 2 ** 32;
  }

  /** Returns the id of the new cut. */
  begin(replica: Replica): number {
    const { clock, timers, checkpointStore, hasRoomFor } = this.deps;
    const [oldest = 0] = this.cuts.keys();
    if (this.cuts.size >= CUTS_MAX) this.release(oldest);
    const id = ++this.lastId;
    const cut: Cut = { usedAtMs: clock.monoMs(), timeMs: 0, dataBytes: 0, stream: null, failure: null };
    this.cuts.set(id, cut);
    const fail = (why: string): void => {
      cut.failure = { code: 'UNAVAILABLE', message: `shard ${replica.group} has no checkpoint here: ${why}` };
    };
    catchUp(replica, timers, (failure) => {
      if (failure !== null) return fail(failure.message);
      cut.timeMs = clock.wallMs();
      const { bytes = 0, coldBytes = 0 } = replica.machine.figures?.() ?? {};
      cut.dataBytes = bytes + coldBytes;
      // A checkpoint that fills the disk would end the node.
      const isCurrent = replica.checkpoints.pointers[0]?.index === replica.appliedIndex;
      if (!isCurrent && !hasRoomFor(cut.dataBytes)) return fail('the disk is nearly full');
      replica.checkpoints.request((outcome) => {
        if (outcome.kind !== 'done')
          return fail(outcome.kind === 'empty' ? 'its log is empty' : outcome.reason);
        checkpointStore.openStream(replica.group, outcome.pointer, (error, stream) => {
          if (stream === null) fail(String(error));
          else if (this.cuts.has(id)) cut.stream = stream;
          else stream.release();
        });
      });
    });
    return id;
  }

  read(
    { cut: id, offset, release }: ControlMethods['backupRead']['request'],
    reply: Answered<'backupRead'>,
  ): void {
    if (release) {
      this.release(id);
      return reply(null, NOT_READY);
    }
    const cut = this.cuts.get(id);
    if (cut === undefined)
      return reply({ code: 'UNAVAILABLE', message: 'the node has given up the cut' }, null);
    cut.usedAtMs = this.deps.clock.monoMs();
    const { stream, failure, timeMs, dataBytes } = cut;
    if (failure !== null) {
      this.release(id);
      return reply(failure, null);
    }
    if (stream === null) return reply(null, NOT_READY);
    const { bytes: fileBytes, crc, meta } = stream;
    if (offset >= fileBytes)
      return reply({ code: 'INVALID_ARGUMENT', message: `the cut has ${fileBytes} bytes` }, null);
    stream.read(offset, new Uint8Array(Math.min(PAGE_BYTES, fileBytes - offset)), (error, page) => {
      const isFailed = error !== null || page.length === 0;
      if (isFailed || offset + page.length === fileBytes) this.release(id);
      if (isFailed) {
        const why = error?.message ?? 'it ends too early';
        return reply({ code: 'UNAVAILABLE', message: `a checkpoint can't be read: ${why}` }, null);
      }
      const { index, term } = meta;
      reply(null, { isReady: true, index, term, timeMs, fileBytes, crc, dataBytes, page });
    });
  }

  poll(nowMs: MonoMs): void {
    for (const [id, { usedAtMs }] of this.cuts) if (nowMs - usedAtMs > IDLE_MS_MAX) this.release(id);
  }

  stop(): void {
    for (const id of this.cuts.keys()) this.release(id);
  }

  private release(id: number): void {
    this.cuts.get(id)?.stream?.release();
    this.cuts.delete(id);
  }
}

/** About a thousand events, which take a millisecond. */
const EVENT_BYTES_MAX = 32 * 1024;
/** If the values of these events are larger, fewer events are read. One value that is larger ends the attempt. An answer may be limited to 1 MiB. */
const RECORD_BYTES_MAX = 768 * 1024;
const FEWER_EVENTS = 8;

type Page = ControlMethods['backupChanges']['response'];

const UNKNOWN: Page = { status: 'unknown', records: EMPTY_BYTES, next: FEED_START, timeMs: 0, keys: 0 };

/**
 * Reads a page of a shard's changes for an incremental backup: the keys of the feed's events, with their present values. A reader that
 * has applied all pages up to the end has the shard's state at that position (docs/decisions/0014-change-feed.md).
 */
function readChanges(replica: Replica, after: FeedPosition, wallMs: WallMs): Page {
  const feed = replica.feed.open(() => undefined);
  if (feed === null) return UNKNOWN;
  const page = readPage(feed, after);
  feed.close();
  const { machine } = replica;
  const timeMs = Math.max(wallMs, machine.timestampMs());
  return page === null ? UNKNOWN : { ...page, timeMs, keys: machine.figures?.().items ?? 0 };
}

function readPage(feed: FeedReader, after: FeedPosition): Omit<Page, 'timeMs' | 'keys'> | null {
  for (let bytesMax = EVENT_BYTES_MAX; bytesMax >= 1; bytesMax /= FEWER_EVENTS) {
    const events = new ByteWriter(4096);
    const answer = feed.read(after, bytesMax, events);
    if (answer.kind === 'end') return { status: 'end', records: EMPTY_BYTES, next: answer.next };
    if (answer.kind !== 'changes') return null;
    const records = recordsOf(feed, new FeedEvents().reset(events.view()));
    if (records === 'too_large') continue;
    if (records === 'not_of_keys') return null;
    const { next, newest } = answer;
    return { status: next.version === newest.version ? 'end' : 'more', records, next };
  }
  return null;
}

function recordsOf(feed: FeedReader, event: FeedEvents): Uint8Array | 'too_large' | 'not_of_keys' {
  const w = new ByteWriter(4096);
  const item = new Item();
  while (event.next()) {
    const { kind, database } = event;
    if (kind === EventKind.deleted || kind === EventKind.expired || kind === EventKind.evicted) {
      putKeyRecord(w, KeyRecordKind.delete, database, 0, event, NO_VALUE);
    } else if (kind !== EventKind.set && kind !== EventKind.expiry) {
      return 'not_of_keys';
    } else if (!feed.itemOf(event.hash, event.version, item)) {
      putKeyRecord(w, KeyRecordKind.superseded, database, 0, event, NO_VALUE);
    } else if (item.type !== STRING_TYPE) {
      // A collection of several pieces has no record, so its shard is copied whole.
      const { bytes, nextIndex } = readPiece(item, 0);
      if (nextIndex !== 0) return 'not_of_keys';
      if (w.length + bytes.length > RECORD_BYTES_MAX) return 'too_large';
      putKeyRecord(w, KeyRecordKind.put, database, item.expiryMs, event, viewOfPiece(bytes));
    } else if (w.length + item.valueEnd - item.valueStart > RECORD_BYTES_MAX) {
      return 'too_large';
    } else putKeyRecord(w, KeyRecordKind.put, database, item.expiryMs, event, item);
  }
  return w.view();
}
