/**
 * Restores a backup. It runs the checks, records the restore in the cluster, writes the keys, and finally restores the
 * settings and users (docs/design/copies.md#restores).
 */
import { QuorateError, type ErrorReason } from '../foundation/base/errors/index.js';
import { EMPTY_BYTES, SLOT_COUNT, slotCountOf } from '../foundation/base/index.js';
import type { CacheClient } from '../client/index.js';
import { plainLengthOfValue } from '../replication/codec/index.js';
import { chargeOf } from '../shard/store/index.js';
import type { MetaBackup, RestoreState } from '../foundation/ports/index.js';
import {
  isClusterSettingName,
  isOverrideName,
  readClusterSetting,
  RULE_SETTING,
} from '../foundation/settings/index.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import {
  chooseCut,
  highestVersionIn,
  suggestingIntactCuts,
  openCut,
  type CutChoice,
} from './backups/cuts.js';
import type { BackupKey } from './backups/encryption.js';
import { SlotMigrationHold } from './backups/hold.js';
import { KeySelection, type RecordSink, type SelectionOptions } from './backups/key-selection.js';
import {
  cutIdOf,
  filesOf,
  keysOf,
  type BackupFile,
  type Manifest,
  type ShardBackup,
} from './backups/manifest.js';
import { BatchWriter, type KeyWriter } from './backups/restore-keys.js';
import {
  clearShards,
  clusterTimeMs,
  countKeys,
  RestoreRecord,
  skipVersions,
} from './backups/restore-record.js';
import { readShard } from './backups/shard-content.js';
import { TaggedWriter } from './backups/tagged-writer.js';
import {
  checkFile,
  forEachFile,
  keyFor,
  missingFiles,
  readMeta,
  type Catalog,
  type Target,
} from './backups/target.js';
import { unlessInterrupted, usageError, withCache, type AdminClient } from './cluster.js';
import { compressibleKeysOf, type MayCompressKey } from './compression.js';
import { CopiedTags } from './copied-tags.js';
import { continueRestore, describeRestore } from './health.js';
import { notesTo, Pace, type OnProgress } from './progress.js';
import { dataBySlot, memoryOf, splitAhead, type ExpectedData } from './split-ahead.js';
import { count, shellWord, timeText } from './text.js';

/** Progress is recorded at most this often, because each update is sent to all nodes. */
const RECORD_MS = 1000;
/**
 * The final key count doesn't require keys that expire within this time. They may already have expired on a leader
 * whose clock is ahead.
 */
const CLOCK_MARGIN_MS = 60_000;

/** What the user has to do before the restore can resume. */
const REMEDIES: Partial<Record<ErrorReason, string>> = {
  OUT_OF_MEMORY: 'give the nodes more memory, or add nodes; then ',
  MEMORY_SHARE_EXCEEDED: 'give the nodes more memory; then ',
  LOW_MEMORY: "raise the memory limit of the nodes' containers; then ",
  SHARD_FULL: 'split the shard with `quorate shard split`; then ',
  TOO_LARGE: 'give the nodes more memory; then ',
  PREFIX_FULL: 'raise the limit that `quorate rules list` shows; then ',
  PERMISSION_DENIED: 'give this user the permission; then ',
  DISK_FULL: 'free up or add disk space; then ',
};

export interface RestoreOptions extends Omit<SelectionOptions, 'database'>, CutChoice {
  readonly replace?: boolean;
  readonly settings: boolean;
  readonly users: boolean;
  /** The rate limit, in bytes per second. */
  readonly rate: number;

  readonly dryRun?: boolean;
}

/** Where the backup is. */
export interface RestoreSource {
  readonly target: Target;
  /** Null if no key was given. */
  readonly secret: string | null;
  /** The target and key file as command-line arguments, for the command that resumes the restore. */
  readonly words: string;
}

export interface RestoreResult {
  readonly summary: {
    readonly backup: string;
    /** The point in time that was restored. */
    readonly cutMs: number;
    readonly clusterId: string;
    readonly dryRun: boolean;
    /** Keys that this run has written. */
    readonly keys: number;
    readonly bytes: number;
    readonly existingKeys: number;
    readonly expiredKeys: number;
    readonly settings: Settings;
    readonly settingsLeftOut: Settings;
    readonly users: boolean;
  };
  /** True if this run resumed an unfinished restore. */
  readonly isResumed: boolean;
  readonly elapsedMs: number;
}

interface Job {
  readonly onProgress: OnProgress;
  readonly sourceWords: string;
  readonly calls: ClusterCalls;
  readonly target: Target;
  readonly catalog: Catalog;
  readonly manifest: Manifest;
  readonly key: BackupKey | null;
  readonly options: RestoreOptions;
  readonly nowMs: number;
  /** The unfinished restore that this run resumes. */
  readonly former: RestoreState | null;
  readonly settings: SettingsPlan;
  readonly users: Uint8Array;
  /** The source code of the function libraries. */
  readonly libraries: readonly Uint8Array[];
  /** Each placement keeps a prefix or database in one shard. Placements are restored only if settings are too. */
  readonly placements: MetaBackup['placements'];
  /** Complete once all keys have been read. */
  readonly tags: CopiedTags;
  /** The other keys' compressed strings are restored plain. */
  readonly mayCompressKey: MayCompressKey;
}

export async function restoreBackup(
  admin: AdminClient,
  options: RestoreOptions & RestoreSource,
  onProgress: OnProgress,
): Promise<RestoreResult> {
  const catalog = await options.target.catalog();
  return suggestingIntactCuts(catalog, async () =>
    checkAndRestore(await prepare(admin, options, catalog, onProgress)),
  );
}

async function checkAndRestore(job: Job): Promise<RestoreResult> {
  const { options } = job;
  const { admin } = job.calls;
  if (options.dryRun === true) return dryRun(job);
  if (options.replace === true)
    await admin.ports.confirm?.(`keys that start with "${options.into}" will be overwritten`);
  const isEverything = (options.prefix ?? '') === '' && options.into === undefined;
  const expected = await (isEverything ? checkFiles(job) : measureSelection(job));
  // No shard can be split while the restore holds slot migrations.
  await splitAhead(admin, expected, job.onProgress, job.settings.restored);
  const renewsTags = options.into !== undefined && job.tags.hasTaggedValues;
  const restoring = renewsTags ? withCache(admin, (cache) => restore(job, cache)) : restore(job, null);
  return unlessInterrupted(admin.ports, restoring, () => {
    const next = 'run the same command to resume, or `quorate restore --abort` to cancel';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the restore is unfinished', { next });
  });
}

/** Runs every check that doesn't have to read all the files. */
async function prepare(
  admin: AdminClient,
  options: RestoreOptions & RestoreSource,
  catalog: Catalog,
  onProgress: OnProgress,
): Promise<Job> {
  const { target, secret, words } = options;
  const note = notesTo(onProgress);
  const calls = await ClusterCalls.connect(admin);
  const former = unfinishedRestore(calls, options);
  const choice = former === null ? options : { backup: former.backup };
  const cut = chooseCut(target, catalog, choice, note);
  const key = keyFor(cut.backup, secret);
  const manifest = await openCut(target, catalog, cut, key);
  if (choice.backup === undefined) requireObviousChoice(calls, catalog.manifests, manifest, options, note);
  const [missing] = missingFiles(filesOf(manifest), catalog.sizes);
  if (missing !== undefined) throw missing;
  const isWhole = options.into === undefined;
  requireWritable(calls);
  if (isWhole && former === null) requireEmpty(calls, await countKeys(calls));
  const meta = await readMeta(target, manifest, key);
  const settings = await planSettings(calls, isWhole && options.settings ? meta.settings : []);
  const users = isWhole && options.users ? meta.users : EMPTY_BYTES;
  return {
    onProgress,
    sourceWords: words,
    calls,
    target,
    catalog,
    manifest,
    key,
    options,
    nowMs: await clusterTimeMs(calls),
    former,
    settings,
    users,
    libraries: isWhole ? (meta.libraries ?? []) : [],
    placements: isWhole && options.settings ? meta.placements : [],
    tags: new CopiedTags(),
    mayCompressKey: compressibleKeysOf({
      clusterVersion: calls.cluster.clusterVersion,
      // The backup's rules are written after the keys, so the nodes can't apply them.
      settings: [...(await calls.settings(RULE_SETTING)), ...settings.restored],
    }),
  };
}

export function checkRestoreOptions({ replace, into }: RestoreOptions): void {
  if (replace === true && into === undefined)
    throw usageError('--replace needs --into', 'run `quorate restore --help` for usage');
}

/** Returns the restore that this run resumes, or null if there is none. Throws if a different restore is unfinished. */
function unfinishedRestore({ cluster }: ClusterCalls, options: RestoreOptions): RestoreState | null {
  const former = cluster.restore ?? null;
  if (former === null) return null;
  // With --at, `options.backup` only says which cluster's backups to search, so it needn't match the unfinished
  // restore's backup.
  const isSame = options.at !== undefined || (options.backup ?? former.backup) === former.backup;
  if (isSame && optionWords(options) === former.options) return former;
  throw new QuorateError('REJECTED', describeRestore(former), { next: resumeAdvice(former) });
}

/** Without --backup, the newest backup is used. This throws if the user may have meant a different backup. */
function requireObviousChoice(
  { cluster }: ClusterCalls,
  manifests: readonly Manifest[],
  newest: Manifest,
  { into, at }: RestoreOptions,
  note: (line: string) => void,
): void {
  const subject = `the ${at === undefined ? 'newest backup,' : 'restore point for that time, with ID'} ${cutIdOf(newest)}`;
  const reject = (why: string, others: readonly Manifest[]): never => {
    const choices = [...others, newest].map(
      (each) => `--backup ${cutIdOf(each)} (${count(keysOf(each), 'key')} from cluster ${each.clusterId})`,
    );
    throw new QuorateError('REJECTED', `${subject}, ${why}: nothing was restored`, {
      next: `choose one: ${choices.join(', or ')}; \`quorate backup list\` shows all backups`,
    });
  };
  if (at === undefined && keysOf(newest) === 0 && newest.cut > 0)
    throw new QuorateError('REJECTED', `the newest cut, ${cutIdOf(newest)}, is empty: nothing was restored`, {
      next: `choose an earlier time with --at TIME, or this cut with --backup ${cutIdOf(newest)}; \`quorate backup list\` shows the restorable periods`,
    });
  const filled = manifests.findLast((each) => keysOf(each) > 0);
  if (at === undefined && keysOf(newest) === 0 && filled !== undefined)
    reject(`is empty, but ${filled.id} is not`, [filled]);
  const ofOthers = manifests.filter(({ clusterId }) => clusterId !== newest.clusterId);
  const others = [...new Map(ofOthers.map((each) => [each.clusterId, each])).values()];
  if (others.length === 0) return;
  const why = `is from cluster ${newest.clusterId}, and there are also backups from other clusters`;
  if (into === undefined || newest.clusterId !== cluster.clusterId) reject(why, others);
  note(`${subject}, ${why}; use --backup ID to restore one of those instead`);
}

function requireWritable({ cluster }: ClusterCalls): void {
  if (cluster.readOnly === '') return;
  throw new QuorateError('REJECTED', `the cluster is read-only: ${cluster.readOnly}`, {
    next: 'make it writable with `quorate config reset readOnly`',
  });
}

function requireEmpty({ cluster }: ClusterCalls, keys: number): void {
  if (keys === 0) return;
  throw new QuorateError(
    'REJECTED',
    `cluster ${cluster.clusterId} already has ${count(keys, 'key')}: nothing was restored`,
    {
      next: 'restore into a new cluster, or into this one with --prefix PREFIX --into PREFIX',
    },
  );
}

/** Verifies the files' checksums, and returns the data to plan the shards for. */
async function checkFiles(job: Job): Promise<ExpectedData[]> {
  const { calls, target, manifest, key, former, onProgress } = job;
  const pace = new Pace(calls.admin.ports, onProgress);
  const shards = manifest.shards.slice(former?.shardsDone ?? 0);
  const check = (file: BackupFile): Promise<void> => checkFile(target, file, key, (bytes) => pace.add(bytes));
  await pace.during(async () => {
    for (const [done, { checkpoint, log }] of shards.entries()) {
      pace.step('checking', 'shard', done, shards.length);
      await forEachFile([checkpoint, ...log], check);
    }
  });
  // Keys that are renamed or lose their placement spread over all slots. A backup has no automatic placements, so this
  // may happen to any part of the data.
  const bytesPerSlot = memoryOf(manifest.shards) / SLOT_COUNT;
  return manifest.shards.map((shard) => ({
    ...shard,
    memoryBytes: Math.max(shard.memoryBytes, bytesPerSlot * slotCountOf(shard)),
  }));
}

/** Like `checkFiles`, but reads the keys, because a backup doesn't record the sizes of prefixes or the values' tags. */
async function measureSelection(job: Job): Promise<ExpectedData[]> {
  const placements = await job.calls.placements();
  const bytes = new Float64Array(SLOT_COUNT);
  const selection = selectionOf(job, (_kind, database, _ms, key, value) => {
    const slot = placements.slotOf(database, key.keyBytes, key.keyStart, key.keyEnd);
    const length = job.mayCompressKey(key.keyBytes, key.keyStart, key.keyEnd)
      ? value.valueEnd - value.valueStart
      : plainLengthOfValue(value);
    (bytes[slot] as number) += chargeOf(key.keyEnd - key.keyStart, length);
  });
  await readKeys(job, selection);
  return dataBySlot(bytes);
}

function selectionOf({ options, nowMs, tags }: Job, sink: RecordSink): KeySelection {
  return new KeySelection(options, nowMs, sink, tags);
}

async function dryRun(job: Job): Promise<RestoreResult> {
  const selection = selectionOf(job, () => undefined);
  const pace = await readKeys(job, selection);
  return resultOf(job, selection, selection.keys, pace);
}

/** Offers all keys to `selection`, and writes none. */
async function readKeys(job: Job, selection: KeySelection): Promise<Pace> {
  const { shards } = job.manifest;
  const pace = new Pace(job.calls.admin.ports, job.onProgress);
  await pace.during(async () => {
    for (const [done, shard] of shards.entries()) {
      pace.step('reading', 'shard', done, shards.length);
      await select(job, shard, selection, pace, () => Promise.resolve());
    }
  });
  return pace;
}

/** `cache` takes the tags of the restored values. It is null if they don't need that. */
async function restore(job: Job, cache: CacheClient | null): Promise<RestoreResult> {
  if (job.former === null) await restoreLibraries(job);
  // The restore puts slot migrations on hold. Adding a placement is itself a slot migration,
  // so placements must be restored first.
  if (job.former === null) await restorePlacements(job);
  return SlotMigrationHold.during(job.calls, job.onProgress, (hold) => restoreHeld(job, hold, cache));
}

async function restoreHeld(
  job: Job,
  hold: SlotMigrationHold,
  cache: CacheClient | null,
): Promise<RestoreResult> {
  const { calls, manifest, options, nowMs } = job;
  const record = await begin(job);
  const pace = new Pace(calls.admin.ports, hold.onProgress, options.rate);
  const keepsExisting = options.into !== undefined && options.replace !== true;
  // Now that the restore is recorded, the cluster refuses to add or remove placements, so this list stays valid.
  const placements = await calls.placements();
  const writer = new BatchWriter(
    calls,
    placements,
    record.state.id,
    keepsExisting ? 'add' : 'put',
    job.mayCompressKey,
  );
  const keys = cache === null ? writer : new TaggedWriter(writer, cache, job.tags, nowMs);
  const selection = selectionOf(job, keys.add);
  try {
    await writeSettings(calls, tierRules(job.settings.restored));
    if (record.state.closesCluster) {
      const version = await highestVersionIn(job.target, job.catalog, manifest);
      await skipVersions(calls, record.state.id, version);
    }
    await pace.during(() => writeKeys(job, record, selection, keys, pace));
    if (record.state.closesCluster && !record.state.isFinishing) {
      await hold.confirm();
      await checkCount(job, record, selection);
      await record.update({ isFinishing: true });
    }
    // Release the hold first, because this run may lose access once the users are restored.
    await hold.release();
    await writeSettings(calls, job.settings.restored);
    await record.remove(job.users);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const message = `the restore of backup ${cutIdOf(manifest)} is unfinished: ${error.message}`;
    throw new QuorateError(error.code, message, {
      next: (REMEDIES[error.code] ?? '') + resumeAdvice(record.state),
    });
  } finally {
    writer.close();
  }
  if (options.into !== undefined && job.former === null) requireMatch(job, selection);
  return resultOf(job, selection, writer.writtenKeys, pace);
}

/** This comes first, so that nothing has changed if the libraries conflict with the new cluster's own. */
async function restoreLibraries({ calls, libraries }: Job): Promise<void> {
  const request = { libraries, removesOthers: false, writer: 0, isRestore: true };
  if (libraries.length > 0) await calls.persist(() => calls.admin.call('loadFunctions', request));
}

/**
 * Placements are restored before the keys, so that no keys have to be moved. The new cluster's manual placements are kept.
 */
async function restorePlacements({ calls, placements }: Job): Promise<void> {
  if (placements.length === 0) return;
  // Shards may have been added since the checks.
  await calls.reload(calls.cluster.mapVersion);
  const own = await calls.placements();
  for (const { slot, ...wanted } of placements) {
    const present = own.find(wanted);
    if (present !== undefined && present.automatic === undefined) continue;
    const shard = calls.shards.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot)?.id;
    await calls.persist(() => calls.admin.call('place', { action: 'add', ...wanted, shard }));
  }
}

async function begin({
  calls,
  sourceWords,
  manifest,
  options,
  former,
  onProgress,
}: Job): Promise<RestoreRecord> {
  const record = await RestoreRecord.take(calls, former, {
    backup: cutIdOf(manifest),
    options: optionWords(options),
    closesCluster: options.into === undefined,
    shardsDone: 0,
    shardsTotal: manifest.shards.length,
    persistentKeys: 0,
    isFinishing: false,
    ...former,
    source: sourceWords,
  });
  if (former !== null)
    onProgress({
      kind: 'note',
      text: `resuming after ${former.shardsDone} of ${count(former.shardsTotal, 'shard')}`,
    });
  else if (record.state.closesCluster) {
    // A client may have written since the first check.
    const keys = await countKeys(calls, record.state.id);
    if (keys > 0) await record.remove();
    requireEmpty(calls, keys);
  }
  return record;
}

async function writeKeys(
  job: Job,
  record: RestoreRecord,
  selection: KeySelection,
  writer: KeyWriter,
  pace: Pace,
): Promise<void> {
  const { shardsDone: first, persistentKeys: before } = record.state;
  const shards = job.manifest.shards.slice(first);
  let recordedMs = 0;
  for (const [done, shard] of shards.entries()) {
    pace.step('restoring', 'shard', done, shards.length);
    await select(job, shard, selection, pace, () => writer.send().then(() => pace.throttle()));
    if (pace.elapsedMs - recordedMs < RECORD_MS && done + 1 < shards.length) continue;
    await writer.flush();
    await record.update({ shardsDone: first + done + 1, persistentKeys: before + selection.persistentKeys });
    recordedMs = pace.elapsedMs;
  }
}

async function select(
  { target, key, manifest, options }: Job,
  shard: ShardBackup,
  selection: KeySelection,
  pace: Pace,
  onPause: () => Promise<void>,
): Promise<void> {
  const pause = async (): Promise<void> => {
    pace.add(selection.bytes - pace.bytes);
    await onPause();
    await pace.yieldIfDue();
  };
  await readShard(target, shard, key, {
    onKey: (database, expiryMs, item, aheadOfWallMs) =>
      selection.offer(shard.timeMs, database, expiryMs, item, aheadOfWallMs),
    onPause: pause,
  });
  if (shard === manifest.shards.at(-1) && options.into === undefined) selection.selectMarkers(shard.timeMs);
  await pause();
}

/**
 * Checks that the cluster has kept the restored keys. Keys may have been evicted, or lost when a shard was recovered.
 * If so, this throws, and the next run writes all keys again. The count can miss the loss of a key that was about to
 * expire, or that has a TTL and was written by an earlier run.
 */
async function checkCount(
  { calls, nowMs }: Job,
  record: RestoreRecord,
  selection: KeySelection,
): Promise<void> {
  const { id, persistentKeys } = record.state;
  const demand = async (expected: number, kept: number, which: string): Promise<void> => {
    if (kept >= expected) return;
    await record.update({ shardsDone: 0, persistentKeys: 0 });
    const what = `the backup has ${count(expected, 'key')} ${which}, but the cluster has kept only ${kept}`;
    throw new QuorateError('OUT_OF_MEMORY', what);
  };
  const keys = await countKeys(calls, id);
  // A rule can give keys a TTL or shorten their TTL, so with such a rule, only a weaker check is possible.
  if (await hasTtlRule(calls)) return demand(persistentKeys, keys, 'without a TTL');
  // Count the keys without a TTL separately. In the total count, keys with a TTL could hide their loss.
  await demand(persistentKeys, await countKeys(calls, id, 'count_persistent'), 'without a TTL');
  const elapsedMs = (await clusterTimeMs(calls)) - nowMs + CLOCK_MARGIN_MS;
  await demand(persistentKeys + selection.keysOutliving(elapsedMs), keys, 'that have not expired');
}

function requireMatch({ manifest, options: { prefix } }: Job, { keys, expiredKeys }: KeySelection): void {
  if (prefix === undefined || keys + expiredKeys > 0) return;
  throw new QuorateError(
    'REJECTED',
    `backup ${cutIdOf(manifest)} has no keys that start with "${prefix}": nothing was restored`,
    {
      next: 'check the prefix, or choose an earlier time with --at TIME or --backup ID; `quorate backup list` shows the options',
    },
  );
}

function resultOf(
  job: Job,
  { keys, bytes, expiredKeys }: KeySelection,
  writtenKeys: number,
  pace: Pace,
): RestoreResult {
  const summary = {
    backup: cutIdOf(job.manifest),
    cutMs: job.manifest.cutMs,
    clusterId: job.calls.cluster.clusterId,
    dryRun: job.options.dryRun === true,
    keys: writtenKeys,
    bytes,
    existingKeys: keys - writtenKeys,
    expiredKeys,
    settings: job.settings.restored,
    settingsLeftOut: job.settings.leftOut,
    users: job.users.length > 0,
  };
  return { summary, isResumed: job.former !== null, elapsedMs: pace.elapsedMs };
}

/**
 * Cancels the unfinished restore. Returns the id of its backup as `aborted`, and a description of the outcome as
 * `effect`. Both are null if no restore is unfinished. In a dry run, `aborted` is always null.
 */
export async function abortRestore(
  admin: AdminClient,
  { dryRun: isDry = false }: Pick<RestoreOptions, 'dryRun'>,
): Promise<{ aborted: string | null; effect: string | null }> {
  const calls = await ClusterCalls.connect(admin);
  const former = calls.cluster.restore ?? null;
  if (former === null) return { aborted: null, effect: null };
  if (former.isFinishing)
    throw new QuorateError(
      'REJECTED',
      'the restore has already written all keys, so it can only be finished',
      {
        next: resumeAdvice(former),
      },
    );
  if (former.closesCluster) requireWritable(calls);
  const outcome = former.closesCluster
    ? 'all keys in the cluster are removed'
    : 'the keys that it has already written are kept';
  const what = `the restore of backup ${former.backup} is canceled, and ${outcome}`;
  if (isDry) return { aborted: null, effect: what };
  await admin.ports.confirm?.(what);
  const record = await RestoreRecord.take(calls, former, { ...former, shardsDone: 0, persistentKeys: 0 });
  if (former.closesCluster) {
    await SlotMigrationHold.during(
      calls,
      () => undefined,
      async (hold) => {
        await clearShards(calls, record.state.id);
        await hold.confirm();
      },
    );
  }
  await record.remove();
  return { aborted: former.backup, effect: what };
}

/**
 * The options that determine what is written, as command-line arguments. A restore can resume only with the same
 * options.
 */
function optionWords({ at, prefix, into, replace, ttl, settings, users }: RestoreOptions): string {
  return [
    ...(at === undefined ? [] : [`--at ${timeText(at)}`]),
    ...(prefix === undefined ? [] : [`--prefix ${shellWord(prefix)}`]),
    ...(into === undefined ? [] : [`--into ${shellWord(into)}`]),
    ...(replace === true ? ['--replace'] : []),
    ...(ttl === 'keep' ? [] : [`--ttl ${ttl}`]),
    ...(settings ? [] : ['--no-settings']),
    ...(users ? [] : ['--no-users']),
  ].join(' ');
}

function resumeAdvice(state: RestoreState): string {
  const resume = `resume with \`${continueRestore(state)}\``;
  return state.isFinishing ? resume : `${resume}, or cancel with \`quorate restore --abort\``;
}

/**
 * Settings that are specific to the old cluster's machines, networks or role. An `allow` list could lock everyone out
 * of the new cluster.
 */
const CLUSTER_SPECIFIC = /^(replicas$|memory\.|allow\.|chaos\.|readOnly)/;

type Settings = MetaBackup['settings'];

export interface SettingsPlan {
  readonly restored: Settings;
  readonly leftOut: Settings;
}

/** Chooses the settings to restore. A setting that was already changed in the new cluster keeps its value. */
async function planSettings(calls: ClusterCalls, settings: Settings): Promise<SettingsPlan> {
  if (settings.length === 0) return { restored: [], leftOut: [] };
  const rows = [...(await calls.settings()), ...(await calls.settings(RULE_SETTING))];
  const present = new Map(rows.map((row) => [row.name, row]));
  const isRestored = ({ name, value }: Settings[number]): boolean => {
    const row = present.get(name);
    if (row === undefined) return name.startsWith(RULE_SETTING);
    // Overrides were chosen and checked against the old nodes' own settings, which a backup doesn't have.
    if (isOverrideName(name)) return false;
    // The backup may be from a version that accepted other values.
    if (isClusterSettingName(name) && !readClusterSetting(name, value).ok) return false;
    return !CLUSTER_SPECIFIC.test(name) && (row.isDefault || row.value === value);
  };
  return { restored: settings.filter(isRestored), leftOut: settings.filter((each) => !isRestored(each)) };
}

/**
 * Returns the key prefix rules that let values move to disk (the cold tier). These rules are restored first, because
 * without them the keys might not fit in memory.
 */
function tierRules(settings: Settings): Settings {
  return settings.filter(({ name, value }) => name.startsWith(RULE_SETTING) && value.includes('max-disk='));
}

/** Whether any of the cluster's rules gives keys a TTL when they are written. */
async function hasTtlRule(calls: ClusterCalls): Promise<boolean> {
  return (await calls.settings(RULE_SETTING)).some(({ value }) => value.includes('ttl='));
}

async function writeSettings(calls: ClusterCalls, settings: Settings): Promise<void> {
  for (const { name, value } of settings)
    await calls.persist(() => calls.admin.call('config', { action: 'set', name, value }));
}
