/**
 * Restores a backup: first the checks, then the record in the cluster, the keys, and last the settings and users
 * (docs/decisions/0056-restores.md).
 */
import path from 'node:path';
import { QuorateError, type ErrorReason } from '../base/errors/index.js';
import { EMPTY_BYTES } from '../base/index.js';
import type { ClusterRun, CommandRun } from '../cli/runtime/command-run.js';
import type { ControlMethods, MetaBackup, RestoreState } from '../ports/index.js';
import { RULE_SETTING } from '../settings/rules/index.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import type { BackupKey } from './backups/encryption.js';
import { filesOf, keysOf, type Manifest, type ShardBackup } from './backups/manifest.js';
import { Pace } from './backups/pace.js';
import { BatchWriter, KeySelection, type SelectionOptions } from './backups/restore-keys.js';
import { clearShards, clusterTimeMs, countKeys, RestoreRecord } from './backups/restore-record.js';
import { readShard } from './backups/shard-content.js';
import {
  checkFile,
  chooseManifest,
  keyFor,
  missingFiles,
  readKeyFile,
  readMeta,
  Target,
} from './backups/target.js';
import { unlessInterrupted } from './cluster.js';
import { continueRestore, describeRestore } from './health.js';
import { bytesText, count, durationText, shellWord } from './text.js';

/** Progress is recorded at most this often, since all nodes are told of it. */
const RECORD_MS = 1000;
/** Keys that expire within this time may already be gone at a leader whose clock is ahead. */
const CLOCK_MARGIN_MS = 60_000;

/** What has to be done before the restore can go on. */
const REMEDIES: Partial<Record<ErrorReason, string>> = {
  OUT_OF_MEMORY: 'give the nodes more memory, or add nodes; then ',
  TOO_LARGE: 'give the nodes more memory; then ',
  PREFIX_FULL: 'raise the limit that `quorate rules list` shows; then ',
  DISK_FULL: 'free or add disk space; then ',
};

export interface RestoreOptions extends SelectionOptions {
  readonly backup?: string;
  readonly replace?: boolean;
  readonly settings: boolean;
  readonly users: boolean;
  /** Bytes a second. */
  readonly rate: number;
  readonly keyFile?: string;
  readonly dryRun?: boolean;
  readonly abort?: boolean;
}

/** Where the backup is. */
export interface RestoreSource {
  readonly target: Target;
  /** Null without a key. */
  readonly secret: string | null;
  /** Both as words of a command line, for the command that goes on with the restore. */
  readonly words: string;
}

interface Job {
  readonly sourceWords: string;
  readonly calls: ClusterCalls;
  readonly target: Target;
  readonly manifest: Manifest;
  readonly key: BackupKey | null;
  readonly options: RestoreOptions;
  readonly nowMs: number;
  /** The restore that this one continues. */
  readonly former: RestoreState | null;
  readonly settings: SettingsPlan;
  readonly users: Uint8Array;
}

export async function runRestore(
  run: CommandRun,
  name: string | undefined,
  options: RestoreOptions,
): Promise<void> {
  if (options.abort === true) return abortRestore(run, options);
  if (name === undefined) throw usage('name the folder or the s3://BUCKET/PATH that has the backup');
  checkOptions(options);
  const secret = readKeyFile(options.keyFile);
  const target = await Target.open(run.deps, name);
  const keyFile =
    options.keyFile === undefined ? '' : ` --key-file ${shellWord(path.resolve(options.keyFile))}`;
  await restoreFrom(run, { target, secret, words: shellWord(target.name) + keyFile }, options);
}

/** Refuses what can be refused without the backup, so that a large one is not uploaded in vain. */
export async function refuseEarly(run: ClusterRun, options: RestoreOptions): Promise<void> {
  checkOptions(options);
  const calls = await ClusterCalls.connect(run);
  await requireReady(calls, unfinishedRestore(calls, options), options);
}

export async function restoreFrom(
  run: ClusterRun,
  source: RestoreSource,
  options: RestoreOptions,
): Promise<void> {
  const job = await prepare(run, source, options);
  if (options.dryRun === true) return dryRun(job);
  if (options.replace === true)
    await run.confirm(`keys that begin with "${options.into}" will be overwritten`);
  await checkFiles(job);
  await unlessInterrupted(run.deps.tty, restore(job), () => {
    const next = 'the same command goes on, and `quorate restore --abort` gives up';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the restore is unfinished', { next });
  });
}

/** Everything that can refuse the restore without reading all files. */
async function prepare(
  run: ClusterRun,
  { target, secret, words }: RestoreSource,
  options: RestoreOptions,
): Promise<Job> {
  const catalogue = await target.catalogue();
  const calls = await ClusterCalls.connect(run);
  const former = unfinishedRestore(calls, options);
  const id = options.backup ?? former?.backup;
  const manifest = chooseManifest(target, catalogue, id, (line) => run.printNote(line));
  if (id === undefined) requireObviousChoice(calls, catalogue.manifests, manifest, options);
  const key = keyFor(manifest, secret);
  const [missing] = missingFiles(filesOf(manifest), catalogue.sizes);
  if (missing !== undefined) throw missing;
  await requireReady(calls, former, options);
  const isWhole = options.into === undefined;
  const meta = await readMeta(target, manifest, key);
  const settings = await planSettings(calls, isWhole && options.settings ? meta.settings : []);
  const users = isWhole && options.users ? meta.users : EMPTY_BYTES;
  return {
    sourceWords: words,
    calls,
    target,
    manifest,
    key,
    options,
    nowMs: await clusterTimeMs(calls),
    former,
    settings,
    users,
  };
}

function checkOptions({ replace, into }: RestoreOptions): void {
  if (replace === true && into === undefined) throw usage('--replace needs --into');
}

/** The restore that this one continues; null if there is none. Throws if another one is unfinished. */
function unfinishedRestore({ cluster }: ClusterCalls, options: RestoreOptions): RestoreState | null {
  const former = cluster.restore ?? null;
  if (former === null) return null;
  if ((options.backup ?? former.backup) === former.backup && optionWords(options) === former.options)
    return former;
  throw new QuorateError('REFUSED', describeRestore(former), { next: waysOn(former) });
}

async function requireReady(
  calls: ClusterCalls,
  former: RestoreState | null,
  { into }: RestoreOptions,
): Promise<void> {
  requireWritable(calls);
  if (into === undefined && former === null) requireEmpty(calls, await countKeys(calls));
}

/** Without --backup the newest backup is used, but only if the user can't have meant another one. */
function requireObviousChoice(
  { cluster, run }: ClusterCalls,
  manifests: readonly Manifest[],
  newest: Manifest,
  { into }: RestoreOptions,
): void {
  const refuse = (why: string, others: readonly Manifest[]): never => {
    const choices = [...others, newest].map(
      (each) => `--backup ${each.id} (${count(keysOf(each), 'key')} of cluster ${each.clusterId})`,
    );
    throw new QuorateError('REFUSED', `the newest backup, ${newest.id}, ${why}: nothing was restored`, {
      next: `choose one: ${choices.join(', or ')}; \`quorate backup list\` shows all`,
    });
  };
  const filled = manifests.findLast((each) => keysOf(each) > 0);
  if (keysOf(newest) === 0 && filled !== undefined) refuse(`is empty, but ${filled.id} is not`, [filled]);
  const ofOthers = manifests.filter(({ clusterId }) => clusterId !== newest.clusterId);
  const others = [...new Map(ofOthers.map((each) => [each.clusterId, each])).values()];
  if (others.length === 0) return;
  const why = `is of cluster ${newest.clusterId}, and there are also backups of other clusters`;
  if (into === undefined || newest.clusterId !== cluster.clusterId) refuse(why, others);
  run.printNote(`the newest backup, ${newest.id}, ${why}, which --backup ID chooses`);
}

function requireWritable({ cluster }: ClusterCalls): void {
  if (cluster.readOnly === '') return;
  throw new QuorateError('REFUSED', `the cluster is read-only: ${cluster.readOnly}`, {
    next: '`quorate config reset readOnly` lets it take writes',
  });
}

function requireEmpty({ cluster }: ClusterCalls, keys: number): void {
  if (keys === 0) return;
  throw new QuorateError(
    'REFUSED',
    `cluster ${cluster.clusterId} has ${count(keys, 'key')}: nothing was restored`,
    {
      next: 'restore into a new cluster, or into this one with --prefix PREFIX --into PREFIX',
    },
  );
}

async function checkFiles({ calls, target, manifest, key, former }: Job): Promise<void> {
  const pace = new Pace(calls.run.deps);
  const files = manifest.shards.slice(former?.shardsDone ?? 0).flatMap((shard) => shard.files);
  await pace.during(async () => {
    for (const [done, file] of files.entries()) {
      pace.step('checking', 'file', done, files.length);
      await checkFile(target, file, key, (bytes) => pace.add(bytes));
    }
  });
}

async function dryRun(job: Job): Promise<void> {
  const { calls, manifest, options, nowMs } = job;
  const pace = new Pace(calls.run.deps);
  const selection = new KeySelection(options, nowMs, () => undefined);
  await pace.during(async () => {
    for (const [done, shard] of manifest.shards.entries()) {
      pace.step('reading', 'shard', done, manifest.shards.length);
      await select(job, shard, selection, pace, () => Promise.resolve());
    }
  });
  report(job, selection, selection.keys, 'would restore', '; nothing was changed');
}

async function restore(job: Job): Promise<void> {
  const { calls, manifest, options, nowMs } = job;
  const record = await begin(job);
  const pace = new Pace(calls.run.deps, options.rate);
  const keepsExisting = options.into !== undefined && options.replace !== true;
  const writer = new BatchWriter(calls, record.state.id, keepsExisting ? 'add' : 'put');
  const selection = new KeySelection(options, nowMs, writer.add);
  try {
    await writeSettings(calls, tierRules(job.settings.restored));
    await pace.during(() => writeKeys(job, record, selection, writer, pace));
    if (record.state.closesCluster && !record.state.isFinishing) {
      await checkCount(job, record, selection);
      await record.update({ isFinishing: true });
    }
    await writeSettings(calls, job.settings.restored);
    await record.remove(job.users);
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const message = `the restore of backup ${manifest.id} is unfinished: ${error.message}`;
    throw new QuorateError(error.code, message, {
      next: (REMEDIES[error.code] ?? '') + waysOn(record.state),
    });
  }
  if (options.into !== undefined && job.former === null) requireMatch(job, selection);
  report(
    job,
    selection,
    writer.writtenKeys,
    'restored',
    ` in ${durationText(pace.elapsedMs)}, at ${pace.rateText}`,
  );
}

async function begin({ calls, sourceWords, manifest, options, former }: Job): Promise<RestoreRecord> {
  const record = await RestoreRecord.take(calls, former, {
    backup: manifest.id,
    options: optionWords(options),
    closesCluster: options.into === undefined,
    shardsDone: 0,
    shardsTotal: manifest.shards.length,
    lastingKeys: 0,
    isFinishing: false,
    ...former,
    source: sourceWords,
  });
  if (former !== null)
    calls.run.printNote(`going on after ${former.shardsDone} of ${former.shardsTotal} shards`);
  else if (record.state.closesCluster) {
    // A client may have written since the first look.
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
  writer: BatchWriter,
  pace: Pace,
): Promise<void> {
  const { shardsDone: first, lastingKeys: before } = record.state;
  const shards = job.manifest.shards.slice(first);
  let recordedMs = 0;
  for (const [done, shard] of shards.entries()) {
    pace.step('restoring', 'shard', done, shards.length);
    await select(job, shard, selection, pace, () => writer.send().then(() => pace.throttle()));
    if (pace.elapsedMs - recordedMs < RECORD_MS && done + 1 < shards.length) continue;
    await writer.flush();
    await record.update({ shardsDone: first + done + 1, lastingKeys: before + selection.lastingKeys });
    recordedMs = pace.elapsedMs;
  }
}

async function select(
  { target, key }: Job,
  shard: ShardBackup,
  selection: KeySelection,
  pace: Pace,
  onPause: () => Promise<void>,
): Promise<void> {
  const pause = (): Promise<void> => {
    pace.add(selection.bytes - pace.bytes);
    return onPause();
  };
  await readShard(target, shard, key, {
    onKey: (database, expiryMs, item) => selection.offer(shard.timeMs, database, expiryMs, item),
    onPause: pause,
  });
  await pause();
}

/** Keys may have been evicted, or lost with a shard that was recovered. Then the next run writes all of them again. */
async function checkCount(
  { calls, nowMs }: Job,
  record: RestoreRecord,
  selection: KeySelection,
): Promise<void> {
  const { id, lastingKeys } = record.state;
  const demand = async (expected: number, kept: number, which: string): Promise<void> => {
    if (kept >= expected) return;
    await record.update({ shardsDone: 0, lastingKeys: 0 });
    const what = `the backup has ${count(expected, 'key')} ${which}, and the cluster has kept only ${kept}`;
    throw new QuorateError('OUT_OF_MEMORY', what);
  };
  const keys = await countKeys(calls, id);
  // A rule can give keys an expiry, or shorten the one that they have.
  if (await hasTtlRule(calls)) return demand(lastingKeys, keys, 'without an expiry');
  // Keys with an expiry must not make up for lost ones without.
  await demand(lastingKeys, await countKeys(calls, id, 'count_lasting'), 'without an expiry');
  const elapsedMs = (await clusterTimeMs(calls)) - nowMs + CLOCK_MARGIN_MS;
  await demand(lastingKeys + selection.keysOutliving(elapsedMs), keys, 'that have not expired');
}

function requireMatch({ manifest, options: { prefix } }: Job, { keys, expiredKeys }: KeySelection): void {
  if (prefix === undefined || keys + expiredKeys > 0) return;
  throw new QuorateError(
    'REFUSED',
    `backup ${manifest.id} has no key that begins with "${prefix}": nothing was restored`,
    {
      next: 'check the prefix, or choose an older backup with --backup ID; `quorate backup list` shows them',
    },
  );
}

function report(job: Job, selection: KeySelection, writtenKeys: number, verb: string, end: string): void {
  const { calls, manifest, options, settings, users, former } = job;
  const { clusterId } = calls.cluster;
  const { keys, bytes, expiredKeys } = selection;
  const existingKeys = keys - writtenKeys;
  const isDry = options.dryRun === true;
  const written = count(writtenKeys, former === null || isDry ? 'key' : 'more key');
  const lines = [
    `${verb} ${written} (${bytesText(bytes)}) of backup ${manifest.id} into cluster ${clusterId}${end}`,
    existingKeys > 0 && `${count(existingKeys, 'key')} existed, and stayed; --replace overwrites such keys`,
    expiredKeys > 0 &&
      `left out: ${count(expiredKeys, 'expired key')}${options.ttl === 'keep' ? '; see --ttl rebase' : ''}`,
    settings.restored.length > 0 &&
      `with the settings and rules: ${settings.restored.map(({ name }) => name).join(', ')}`,
    ...settings.leftOut.map(
      ({ name, value }) => `left out: ${name}, which was ${value}; this cluster keeps its own`,
    ),
    users.length > 0 && 'with the users and roles, except those that this cluster has already',
  ];
  const data = {
    backup: manifest.id,
    clusterId,
    dryRun: isDry,
    keys: writtenKeys,
    bytes,
    existingKeys,
    expiredKeys,
    settings: settings.restored,
    settingsLeftOut: settings.leftOut,
    users: users.length > 0,
  };
  calls.run.print(
    data,
    lines.filter((line) => line !== false),
  );
}

export async function abortRestore(
  run: ClusterRun,
  { dryRun: isDry = false }: Pick<RestoreOptions, 'dryRun'>,
): Promise<void> {
  const calls = await ClusterCalls.connect(run);
  const former = calls.cluster.restore ?? null;
  if (former === null) return run.print({ aborted: null }, ['no restore is unfinished: nothing was done']);
  if (former.isFinishing)
    throw new QuorateError('REFUSED', 'the restore has written all keys, and can only be finished', {
      next: waysOn(former),
    });
  if (former.closesCluster) requireWritable(calls);
  const outcome = former.closesCluster
    ? 'all keys of the cluster are removed'
    : 'the keys that it has written stay';
  const what = `the restore of backup ${former.backup} is given up, and ${outcome}`;
  if (isDry) return run.print({ aborted: null }, [`without --dry-run ${what}`]);
  await run.confirm(what);
  const record = await RestoreRecord.take(calls, former, { ...former, shardsDone: 0, lastingKeys: 0 });
  if (former.closesCluster) await clearShards(calls, record.state.id);
  await record.remove();
  run.print({ aborted: former.backup }, [what]);
}

/** The options that decide what is written, as words of a command line. A restore goes on only with the same ones. */
function optionWords({ prefix, into, replace, ttl, settings, users }: RestoreOptions): string {
  return [
    ...(prefix === undefined ? [] : [`--prefix ${shellWord(prefix)}`]),
    ...(into === undefined ? [] : [`--into ${shellWord(into)}`]),
    ...(replace === true ? ['--replace'] : []),
    ...(ttl === 'keep' ? [] : [`--ttl ${ttl}`]),
    ...(settings ? [] : ['--no-settings']),
    ...(users ? [] : ['--no-users']),
  ].join(' ');
}

function waysOn(state: RestoreState): string {
  const goOn = `\`${continueRestore(state)}\` goes on`;
  return state.isFinishing ? goOn : `${goOn}, and \`quorate restore --abort\` gives up`;
}

function usage(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, {
    next: '`quorate restore --help` shows what it accepts',
  });
}

/** These fit the machines and the networks of the old cluster, or its role. An `allow` list could lock everybody out of the new one. */
const OF_THE_OLD_CLUSTER = /^(replicas$|memory\.|allow\.|chaos\.|readOnly)/;

type Settings = MetaBackup['settings'];

export interface SettingsPlan {
  readonly restored: Settings;
  readonly leftOut: Settings;
}

/** What the new cluster has set itself stays. */
async function planSettings(calls: ClusterCalls, settings: Settings): Promise<SettingsPlan> {
  if (settings.length === 0) return { restored: [], leftOut: [] };
  const rows = [...(await listSettings(calls, '')), ...(await listSettings(calls, RULE_SETTING))];
  const present = new Map(rows.map((row) => [row.name, row]));
  const isRestored = ({ name, value }: Settings[number]): boolean => {
    const row = present.get(name);
    if (row === undefined) return name.startsWith(RULE_SETTING);
    return !OF_THE_OLD_CLUSTER.test(name) && (row.isDefault || row.value === value);
  };
  return { restored: settings.filter(isRestored), leftOut: settings.filter((each) => !isRestored(each)) };
}

/** The rules with a cold tier. They come before the keys, which may not fit into memory. */
function tierRules(settings: Settings): Settings {
  return settings.filter(({ name, value }) => name.startsWith(RULE_SETTING) && value.includes('max-disk='));
}

/** Whether a rule of the cluster gives keys an expiry when they are written. */
async function hasTtlRule(calls: ClusterCalls): Promise<boolean> {
  return (await listSettings(calls, RULE_SETTING)).some(({ value }) => value.includes('ttl='));
}

async function listSettings(
  calls: ClusterCalls,
  name: string,
): Promise<ControlMethods['config']['response']['settings']> {
  return (await calls.persist(() => calls.run.call('config', { action: 'list', name, value: '' }))).settings;
}

async function writeSettings(calls: ClusterCalls, settings: Settings): Promise<void> {
  for (const { name, value } of settings)
    await calls.persist(() => calls.run.call('config', { action: 'set', name, value }));
}
