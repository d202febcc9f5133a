/**
 * Stores a restore's state in the meta group, writes its keys to the shards, and determines whether clients are
 * rejected in the meantime (docs/design/copies.md#restores).
 */
import { USER_TABLE, type UserTable } from '../../access/index.js';
import {
  ByteWriter,
  isMarkerKey,
  META_GROUP,
  must,
  ShortBytesError,
  STAGING_LOST,
  type ByteReader,
  type ErrorReason,
  type MetricsRegistry,
  type MonoMs,
} from '../../../foundation/base/index.js';
import {
  blockCountOf,
  hasCompressedShape,
  isValidBlockAt,
} from '../../../foundation/base/compression/index.js';
import {
  KeyRecordKind,
  KeyRecordReader,
  plainBytesOfValue,
  plainLengthOfValue,
} from '../../../replication/codec/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import type { Host } from '../../../replication/host/index.js';
import {
  beginCall,
  beginNestedCommands,
  beginTransaction,
  finishTransaction,
  HeaderFlag,
  KvError,
  putDatabase,
  putNumber,
  putValue,
  putWord,
  Tag,
  TRANSACTION_COMMANDS_MAX,
} from '../../../shard/protocol/index.js';
import {
  commandNamed,
  commandWithId,
  encodeLoadPiece,
  encodeSkipVersions,
  encodeStagePiece,
  EXPIRY_MS_MAX,
} from '../../../shard/kv/index.js';
import { SETTING_VALUE_MAX, USER_TABLE_BYTES_MAX, type MetaState } from '../../../cluster/meta/index.js';
import type {
  Clock,
  ControlFailure,
  ControlMethods,
  RestoreState,
  Timers,
} from '../../../foundation/ports/index.js';
import { isUserTable, tableOf } from '../access/user-administration.js';
import {
  leadingMetaReplica,
  noLeaderOf,
  type ClusterView,
  type MetaClient,
  type Replied,
} from '../../../cluster/membership/index.js';
import { catchUp, write } from './replica-commands.js';
import { RESTORE_ENTRY, restoreEntryOf, restoreOf, type EndedRestore } from './stored-state.js';

type Request = ControlMethods['restoreState']['request'];
type Done = (failure: ControlFailure | null) => void;

type ShardRequest = ControlMethods['restoreShard']['request'];
type Reply = Replied<'restoreShard'>;

/** The maximum size of an upload. It fits the largest value that a client can create, plus its key. */
const UPLOAD_BYTES_MAX = 65 * 1024 * 1024;
const UPLOAD_IDLE_MS_MAX = 60_000;

/** Key records that are too large for one request, and therefore arrive in pieces. Only one upload runs at a time. */
interface Upload {
  readonly id: string;
  readonly records: ByteWriter;
  usedAtMs: MonoMs;
}

const SET = commandNamed('set');
const SET_COMPRESSED = must(
  commandWithId(SET.definition?.compressed?.id ?? 0),
  'SET with a compressed value',
);
const TAKEN_OVER = 'another run of `quorate restore` has taken over';

export interface RestoreServiceDeps {
  readonly host: Host;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly writeRejection: () => ErrorReason | null;
  /** The gateway's policy, which a restore bypasses. */
  readonly mayCompressKey: (bytes: Uint8Array, keyStart: number, keyEnd: number) => boolean;
  readonly view: ClusterView;
  readonly meta: MetaClient;
  readonly metrics: MetricsRegistry;
}

export class RestoreService {
  /** Whether clients are rejected. This is read for every command. */
  closesCluster = false;
  private restore: RestoreState | null = null;
  private upload: Upload | null = null;
  /** Changes run one at a time, so that each sees the previous change's outcome. */
  private isChanging = false;

  constructor(private readonly deps: RestoreServiceDeps) {
    this.onMap(deps.view.state);
    deps.metrics.gaugeValue(
      'restore_unfinished',
      '1 while a restore is running or was interrupted, otherwise 0',
      () => (this.restore === null ? 0 : 1),
    );
  }

  onMap(state: MetaState): void {
    this.restore = restoreOf(state);
    this.closesCluster = this.restore?.closesCluster === true;
  }

  handle(request: Request, reply: Replied<'restoreState'>): void {
    const done: Done = (failure) =>
      reply(
        failure,
        failure === null ? { restore: this.restore, nowMs: this.deps.host.clusterClock.wallMs() } : null,
      );
    if (request.action === 'get') return done(null);
    if (this.isChanging)
      return done({ code: 'OVERLOADED', message: 'another change to the restore is in progress' });
    this.isChanging = true;
    this.change(request, (failure) => {
      this.isChanging = false;
      done(failure);
    });
  }

  private change(request: Request, done: Done): void {
    const { expected, restore, users } = request;
    const { meta } = this.deps;
    const value = JSON.stringify(restore ?? ({ endedBy: expected } satisfies EndedRestore));
    if (value.length > SETTING_VALUE_MAX)
      return done({
        code: 'INVALID_ARGUMENT',
        message:
          "the backup's location and the restore options are too long in total; use a shorter path, URL or prefix",
      });
    if (restore?.id === '') return done({ code: 'INVALID_ARGUMENT', message: 'the restore has no id' });
    this.atLeader(meta.read.bind(meta), done, (state) => {
      const message = conflictOf(restoreEntryOf(state), request);
      if (message !== '') return done({ code: 'REJECTED', message });
      // The write is conditional, because another leader may have changed the record since it was read.
      const seen = storedValue(state);
      const write: MetaClient['read'] = (written) => meta.set(RESTORE_ENTRY, value, written, seen);
      this.addUsers(state, users, done, () =>
        this.atLeader(write, done, (after) =>
          done(storedValue(after) === value ? null : { code: 'REJECTED', message: TAKEN_OVER }),
        ),
      );
    });
  }

  /**
   * Existing users and roles are left unchanged, so that the administrator who runs the restore keeps their password.
   */
  private addUsers(state: MetaState, bytes: Uint8Array, failed: Done, next: () => void): void {
    if (bytes.length === 0) return next();
    if (!isUserTable(bytes)) return failed({ code: 'INVALID_ARGUMENT', message: 'malformed user table' });
    const table = USER_TABLE.encode(merge(tableOf(state), USER_TABLE.decode(bytes)));
    if (table.length > USER_TABLE_BYTES_MAX)
      return failed({
        code: 'REJECTED',
        message: "the backup's users and the cluster's users together exceed the size limit",
      });
    const { meta } = this.deps;
    this.atLeader(meta.storeUsers.bind(meta, { version: state.users?.version ?? 0, table }), failed, next);
  }

  /**
   * Runs a step if this node is still the meta group's leader. The step is never forwarded to a new leader, because the
   * restore record may have changed since this node checked it.
   */
  private atLeader(step: MetaClient['read'], failed: Done, next: (state: MetaState) => void): void {
    const { host, view } = this.deps;
    if (leadingMetaReplica(host, view) === null) return failed(noLeaderOf(META_GROUP));
    step((failure, result) => {
      if (result === null) return failed(failure ?? noLeaderOf(META_GROUP));
      view.update(result.state);
      next(result.state);
    });
  }

  poll(nowMs: MonoMs): void {
    if (this.upload !== null && nowMs - this.upload.usedAtMs > UPLOAD_IDLE_MS_MAX) this.upload = null;
  }

  /** Writes one restore batch to a shard that this node leads, as a transaction of about a thousand keys. */
  handleShard(request: ShardRequest, reply: Reply): void {
    const { host, timers, writeRejection } = this.deps;
    const { action, shard } = request;
    const replica = host.shard(shard);
    if (replica?.accepts !== true)
      return reply({ code: 'NOT_LEADER', message: `node ${host.nodeId} does not lead shard ${shard}` }, null);
    const { restore } = this;
    const needsRestore = action !== 'count' || request.restore !== '';
    if (needsRestore && restore?.id !== request.restore)
      return reply({ code: 'STALE_MAP', message: `node ${host.nodeId} has no record of this restore` }, null);
    if (action === 'count' || action === 'count_persistent') {
      return catchUp(replica, timers, (failure) =>
        reply(failure, failure === null ? { keys: countKeys(replica, action === 'count') } : null),
      );
    }
    const rejection = writeRejection();
    if (rejection !== null)
      return reply({ code: rejection, message: `node ${host.nodeId} isn't accepting writes` }, null);
    if (action === 'add' || action === 'put') this.writeRecords(replica, request, reply);
    else if (restore?.closesCluster === true) changeWholeShard(replica, request, reply);
    else reply({ code: 'REJECTED', message: 'this is allowed only when restoring a whole cluster' }, null);
  }

  private writeRecords(
    replica: ShardReplica,
    { action, records, piece, staging }: ShardRequest,
    reply: Reply,
  ): void {
    const whole = piece === null ? records : this.addPiece(piece, records);
    if (whole === null) return reply(null, { keys: 0 });
    if ('code' in whole) return reply(whole, null);
    const command = encodeBatch(whole, action === 'add', staging, this.deps.mayCompressKey);
    if (command === null) return reply({ code: 'INVALID_ARGUMENT', message: 'malformed records' }, null);
    write(replica, command, (failure, result) => {
      const outcome = result === null ? failure : sumOfResults(result);
      if (typeof outcome !== 'number') reply(outcome, null);
      else if (outcome === STAGING_LOST) reply(null, { keys: 0, isStagingLost: true });
      else if (staging?.isLast === false) reply(null, { keys: 0, stagedVersion: outcome });
      else reply(null, { keys: outcome });
    });
  }

  /** Adds a piece to the upload. Returns the upload's records once the last piece has arrived, and null until then. */
  private addPiece(
    { id, offset, totalBytes }: NonNullable<ShardRequest['piece']>,
    bytes: Uint8Array,
  ): Uint8Array | ControlFailure | null {
    if (totalBytes > UPLOAD_BYTES_MAX || offset + bytes.length > totalBytes)
      return { code: 'TOO_LARGE', message: `a key and its value are too large: ${totalBytes} bytes` };
    if (offset === 0) this.upload = { id, records: new ByteWriter(totalBytes + 1), usedAtMs: 0 };
    const { upload } = this;
    if (upload?.id !== id || upload.records.length !== offset)
      return { code: 'UNAVAILABLE', message: 'the node is missing the earlier pieces of a large value' };
    upload.records.bytes(bytes);
    upload.usedAtMs = this.deps.clock.monoMs();
    if (upload.records.length < totalBytes) return null;
    this.upload = null;
    return upload.records.view();
  }
}

/** The stored restore record, as the expected value for a conditional write. `off` means that it was never set. */
function storedValue({ settings }: MetaState): string {
  return settings.find(({ name }) => name === RESTORE_ENTRY)?.value ?? 'off';
}

/** Returns the reason this change to the record isn't allowed, or '' if it is. */
function conflictOf(present: RestoreState | EndedRestore | null, { expected, restore }: Request): string {
  if (present === null || 'endedBy' in present) {
    const isAllowed =
      restore === null ? present?.endedBy === expected : expected === '' && present?.endedBy !== restore.id;
    return isAllowed ? '' : 'another run of `quorate restore` has already finished or aborted the restore';
  }
  // The stored id already equals the new id if the call is being retried because its response was lost.
  if (present.id !== expected && present.id !== restore?.id) return TAKEN_OVER;
  return present.isFinishing && restore?.isFinishing === false
    ? 'the restore has written all keys, so it can only be finished'
    : '';
}

function merge(own: UserTable, added: UserTable): UserTable {
  const union = <T extends { readonly name: string }>(first: readonly T[], second: readonly T[]): T[] => [
    ...first,
    ...second.filter(({ name }) => !first.some((known) => known.name === name)),
  ];
  return { users: union(own.users, added.users), roles: union(own.roles, added.roles) };
}

function countKeys({ kv }: ShardReplica, withExpiring: boolean): number {
  const databases = kv.databaseStats();
  return databases.reduce(
    (sum, { items, expiringItems }) => sum + items - (withExpiring ? 0 : expiringItems),
    0,
  );
}

function changeWholeShard(replica: ShardReplica, { action, version = 0 }: ShardRequest, reply: Reply): void {
  const command = new ByteWriter(8);
  if (action === 'clear') beginCall(command, commandNamed('flushall'));
  else encodeSkipVersions(command, version);
  write(replica, command, (failure, result) => {
    if (result?.u8() === Tag.ok) reply(null, { keys: 0 });
    else reply(result === null ? failure : failureOf(result.u8()), null);
  });
}

/** Returns null if the bytes aren't valid records. */
function encodeBatch(
  bytes: Uint8Array,
  ifAbsent: boolean,
  staging: ShardRequest['staging'],
  mayCompressKey: RestoreServiceDeps['mayCompressKey'],
): ByteWriter | null {
  const w = new ByteWriter(bytes.length + 64 * 1024);
  beginTransaction(w, 0, HeaderFlag.batch);
  const commandsAt = beginNestedCommands(w);
  let [count, plainBytes] = [0, 0];
  try {
    for (const record = new KeyRecordReader(bytes); record.next(); count++) {
      if (count === TRANSACTION_COMMANDS_MAX) return null;
      if (staging !== undefined && (count > 0 || !record.isPiece)) return null;
      if (record.isCompressed && !hasValidBlocks(record)) return null;
      plainBytes += plainLengthOfValue(record);
      if (plainBytes > UPLOAD_BYTES_MAX) return null;
      w.u32(0);
      const start = w.length;
      encodeRecord(w, record, ifAbsent, staging, mayCompressKey);
      putDatabase(w.buffer, start, record.database);
      w.putU32(start - 4, w.length - start);
    }
  } catch (error) {
    if (error instanceof ShortBytesError) return null;
    throw error;
  }
  finishTransaction(w, 0, commandsAt, count, false);
  return w;
}

function hasValidBlocks(record: KeyRecordReader): boolean {
  const { valueBytes, valueStart, valueEnd } = record;
  if (!hasCompressedShape(valueBytes, valueStart, valueEnd)) return false;
  for (let index = blockCountOf(plainLengthOfValue(record)) - 1; index >= 0; index--)
    if (!isValidBlockAt(valueBytes, valueStart, index)) return false;
  return true;
}

function encodeRecord(
  w: ByteWriter,
  record: KeyRecordReader,
  ifAbsent: boolean,
  staging: ShardRequest['staging'],
  mayCompressKey: RestoreServiceDeps['mayCompressKey'],
): void {
  const { keyBytes: bytes, keyStart, keyEnd, valueStart, valueEnd, ms } = record;
  const isTtl = record.kind === KeyRecordKind.putWithTtl;
  if (record.isPiece) {
    const piece = bytes.subarray(valueStart, valueEnd);
    if (staging?.isLast === false) return encodeStagePiece(w, staging, piece);
    return encodeLoadPiece(w, bytes.subarray(keyStart, keyEnd), piece, {
      expiryMs: ms,
      isTtl,
      ifAbsent,
      staging: staging ?? null,
    });
  }
  const staysCompressed =
    record.isCompressed && !isMarkerKey(bytes, keyStart, keyEnd) && mayCompressKey(bytes, keyStart, keyEnd);
  beginCall(w, staysCompressed ? SET_COMPRESSED : SET);
  putValue(w, bytes, keyStart, keyEnd);
  if (record.isCompressed && !staysCompressed) putValue(w, plainBytesOfValue(record));
  else putValue(w, bytes, valueStart, valueEnd);
  if (ifAbsent) putWord(w, 'nx');
  if (!isTtl && ms === 0) return;
  putWord(w, isTtl ? 'px' : 'pxat');
  putNumber(w, Math.min(ms, EXPIRY_MS_MAX));
}

/**
 * Sums a batch's results. Each written key counts as 1. A piece of a large collection returns an integer, which is
 * added as is: a key count, a staging version or `STAGING_LOST` (see `encodeStagePiece` and `encodeLoadPiece`).
 */
function sumOfResults(result: ByteReader): number | ControlFailure {
  if (result.u8() !== Tag.array) return failureOf(result.u8());
  let sum = 0;
  for (let left = result.u32(); left > 0; left--) {
    const tag = result.u8();
    if (tag === Tag.error) return failureOf(result.u8());
    if (tag === Tag.ok) sum++;
    else if (tag === Tag.int) sum += Number(result.i64());
  }
  return sum;
}

function failureOf(error: number): ControlFailure {
  if (error === KvError.prefixFull)
    return { code: 'PREFIX_FULL', message: "a prefix has reached its rule's memory limit" };
  if (error === KvError.outOfMemory) return { code: 'OUT_OF_MEMORY', message: 'the shard is out of memory' };
  if (error === KvError.shardFull)
    return { code: 'SHARD_FULL', message: 'the shard has reached its size limit' };
  if (error === KvError.shareExceeded)
    return { code: 'MEMORY_SHARE_EXCEEDED', message: 'the shard has too small a share of the memory' };
  if (error === KvError.tooMuchWork)
    return { code: 'TOO_LARGE', message: 'the batch exceeds the work limit' };
  if (error === KvError.readOnly) return { code: 'READ_ONLY', message: 'the cluster is read-only' };
  if (error === KvError.shardBusy)
    return { code: 'OVERLOADED', message: 'the shard is busy with long requests' };
  if (error === KvError.locked) return { code: 'OVERLOADED', message: 'a key is locked by a transaction' };
  if (error === KvError.notServedYet)
    return { code: 'UNAVAILABLE', message: 'the shard is not yet at the required cluster version' };
  return { code: 'INVALID_ARGUMENT', message: `the shard rejected a key with error ${error}` };
}
