/** Creates, lists and verifies backups (docs/decisions/0055-backups.md). */
import { QuorateError } from '../base/errors/index.js';
import { META_GROUP } from '../base/index.js';
import type { CliDeps } from '../cli/runtime/cli-deps.js';
import type { ClusterRun, CommandRun } from '../cli/runtime/command-run.js';
import { EXIT } from '../cli/runtime/exit-codes.js';
import { isAccessError, nextStepOf } from '../cli/runtime/failures.js';
import { META_BACKUP, type ShardInfo } from '../ports/index.js';
import { asChunks } from './backups/chunk-reader.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import { copyShard, type CopyDeps } from './backups/copy-shard.js';
import { BackupKey } from './backups/encryption.js';
import {
  backupIdAt,
  backupIdOf,
  bytesOf,
  filesOf,
  isSignedBy,
  keysOf,
  MANIFEST_FORMAT,
  manifestName,
  namesIn,
  signed,
  TargetError,
  type Manifest,
  type ShardBackup,
} from './backups/manifest.js';
import { Pace } from './backups/pace.js';
import { readShard } from './backups/shard-content.js';
import {
  checkFile,
  chooseManifest,
  keyFor,
  missingFiles,
  readKeyFile,
  readMeta,
  Target,
  unfinishedIds,
  type Catalogue,
} from './backups/target.js';
import { Interrupt, unlessInterrupted } from './cluster.js';
import { alignColumns, bytesText, count, durationText } from './text.js';

/** After a failure a schedule tries again this soon. It also looks at the time this often, since timers have a limit. */
const RETRY_MS = 60_000;
/** The cluster's record of the target is for people, and has little room. */
const TARGET_LENGTH_MAX = 400;

export interface CreateOptions {
  readonly incremental?: boolean;
  readonly keyFile?: string;
  /** Bytes a second. */
  readonly rate: number;
  /** In milliseconds. */
  readonly every?: number;
  readonly keep?: number;
}

export async function runCreate(run: CommandRun, name: string, options: CreateOptions): Promise<number> {
  const secret = readKeyFile(options.keyFile);
  const target = await Target.open(run.deps, name);
  if (options.every !== undefined) {
    // In JSON each backup is one line.
    const each = run.options.json === true ? run.asFrame((line) => run.deps.print(line)) : run;
    return onSchedule(run, options.every, () => backUp(each, target, secret, options));
  }
  return unlessInterrupted(run.deps.tty, backUp(run, target, secret, options), () => {
    const next = 'repeat the command; --keep removes unfinished backups together with the old ones';
    return new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the backup is unfinished', { next });
  });
}

/** Makes one backup, records it in the cluster, and prints what it has. Resolves to the exit code. */
export async function backUp(
  run: ClusterRun,
  target: Target,
  secret: string | null,
  options: CreateOptions,
): Promise<number> {
  const calls = await ClusterCalls.connect(run);
  const pace = new Pace(run.deps, options.rate);
  const request = { isIncremental: options.incremental === true, secret };
  const manifest = await pace.during(() => createBackup(calls, target, pace, request));
  const summary = summaryOf(manifest);
  const { id, beganMs } = manifest;
  const kind = manifest.base === null ? '' : `incremental after ${manifest.base}, `;
  run.printLines([
    `backup ${id} in ${target.name}: ${count(summary.keys, 'key')} of ${count(summary.shards, 'shard')}, ${kind}` +
      `${bytesText(summary.writtenBytes)} ${secret === null ? '' : 'encrypted and '}written ` +
      `in ${durationText(pace.elapsedMs)}, read at ${pace.rateText}`,
  ]);

  // From here on the backup is whole, whatever fails.
  const problems: string[] = [];
  const noting = (what: string) => (error: unknown) => {
    if (!QuorateError.is(error)) throw error;
    problems.push(`${what}: ${error.message}`);
    return null;
  };
  const last = { id, target: target.name.slice(0, TARGET_LENGTH_MAX), beganMs, everyMs: options.every ?? 0 };
  await calls
    .askLeader(META_GROUP, 'backupDone', last)
    .catch(noting('the cluster does not know of the backup'));
  const removal =
    options.keep === undefined
      ? null
      : await removeOldBackups(target, manifest, options.keep).catch(noting('old backups are still there'));
  if (removal !== null && removal.problem !== null)
    problems.push(`old backups are still there: ${removal.problem}`);
  const removed = removal?.removed ?? [];
  run.print({ ...summary, target: target.name, removed, troubles: problems }, [
    ...(removed.length === 0 ? [] : [`removed ${count(removed.length, 'old backup')}`]),
    ...problems.map((problem) => `! ${problem}`),
  ]);
  return problems.length === 0 ? EXIT.done : EXIT.failed;
}

/** Runs until Ctrl-C. It also ends if the user is refused at the first backup, since the command is most likely wrong. */
async function onSchedule(
  run: CommandRun,
  everyMs: number,
  backUpOnce: () => Promise<number>,
): Promise<number> {
  const { tty } = run.deps;
  const interrupt = new Interrupt(tty);
  try {
    for (let isFirst = true; !interrupt.hasCome; isFirst = false) {
      let nextMs = tty.monoMs() + everyMs;
      try {
        await unlessEnded(run, backUpOnce());
      } catch (error) {
        if (!QuorateError.is(error) || (isFirst && isAccessError(error))) throw error;
        const waitMs = Math.min(everyMs, RETRY_MS);
        nextMs = tty.monoMs() + waitMs;
        run.printNote(`quorate: the backup failed: ${error.message} (${error.code})`);
        run.printNote(`  next: ${nextStepOf(error)}; it is tried again in ${durationText(waitMs)}`);
      }
      await sleepUntil(run, nextMs, interrupt);
    }
    return EXIT.done;
  } finally {
    interrupt.forget();
  }
}

async function sleepUntil(run: CommandRun, endMs: number, interrupt: Interrupt): Promise<void> {
  const { tty } = run.deps;
  while (!interrupt.hasCome && tty.monoMs() < endMs)
    await unlessEnded(run, tty.sleep(Math.min(RETRY_MS, endMs - tty.monoMs())));
}

/** Waits for the work or for Ctrl-C. A race with one promise that lasts for months would keep every result in memory. */
async function unlessEnded(run: CommandRun, work: Promise<unknown>): Promise<void> {
  const interrupt = new Interrupt(run.deps.tty);
  await Promise.race([work, interrupt.came]).finally(interrupt.forget);
}

export interface BackupRequest {
  readonly isIncremental: boolean;
  /** Null: the backup is not encrypted. */
  readonly secret: string | null;
}

/** After a failure nothing of the backup is left, if the target still lets files be removed. */
async function createBackup(
  calls: ClusterCalls,
  target: Target,
  pace: Pace,
  { isIncremental, secret }: BackupRequest,
): Promise<Manifest> {
  const { tty } = calls.run.deps;
  const catalogue = await target.catalogue();
  const meta = await calls.askLeader(META_GROUP, 'backupMeta', {});
  const beganAtMs = tty.monoMs();
  const id = backupIdAt(meta.nowMs);
  if ([...catalogue.sizes.keys()].some((name) => backupIdOf(name) === id))
    throw new TargetError('REFUSED', `there is a backup ${id} already`, 'repeat the command');
  const base = isIncremental ? baseIn(catalogue, meta.clusterId, secret) : null;
  const key = base?.key ?? (secret === null ? null : new BackupKey(secret));
  try {
    const file = await target.write(`${id}/meta`, asChunks(META_BACKUP.encode(meta.content)), key);
    const shards: ShardBackup[] = [];
    const all = calls.shards.toSorted((a, b) => a.firstSlot - b.firstSlot);
    for (const shard of all) {
      pace.step('copying', 'shard', shards.length, all.length);
      const before = base?.manifest.shards.find((each) => each.id === shard.id);
      const isThere = before !== undefined && missingFiles(before.files, catalogue.sizes).length === 0;
      const deps = { calls, target, pace, key, backupId: id };
      const from = isThere ? before : null;
      shards.push(
        await (target.isWriteOnly ? copyShard(deps, shard, from) : copyVerified(deps, shard, from)),
      );
    }
    const sharesFiles = shards.some(({ files }) => backupIdOf(files[0]?.name ?? '') !== id);
    const manifest: Manifest = {
      format: MANIFEST_FORMAT,
      id,
      clusterId: meta.clusterId,
      clusterVersion: meta.clusterVersion,
      programVersion: await calls.run.deps.readVersion(),
      beganMs: meta.nowMs,
      endedMs: Math.round(meta.nowMs + tty.monoMs() - beganAtMs),
      base: sharesFiles ? (base?.manifest.id ?? null) : null,
      meta: { index: meta.index, file },
      shards,
    };
    const [lost] = missingFiles(filesOf(manifest), await target.sizes());
    if (lost !== undefined) throw lostFile(target, lost);
    const whole = signed(manifest, key);
    const stored = await target.writeManifest(whole);
    for (const each of target.isWriteOnly ? [] : [file, stored]) {
      const damage = await damageOf(checkFile(target, each, null, () => undefined));
      if (damage !== null) throw lostFile(target, damage);
    }
    return whole;
  } catch (error) {
    await removeFilesOf(target, id);
    throw error;
  }
}

/** Copies a shard and reads it back, which checks all CRCs and compares the number of keys with the shard's own count. */
async function copyVerified(
  deps: CopyDeps,
  shard: ShardInfo,
  base: ShardBackup | null,
): Promise<ShardBackup> {
  const { calls, target, key, pace } = deps;
  const copy = await copyShard(deps, shard, base);
  const damage = await damageOf(
    readShard(target, copy, key, { onKey: () => undefined, onPause: () => pace.add(0) }),
  );
  if (damage === null) return copy;
  if (base === null || copy.files[0] !== base.files[0]) throw lostFile(target, damage);
  calls.run.printNote(`copying all of shard ${shard.id}, because ${damage.message}`);
  return copyVerified(deps, shard, null);
}

async function damageOf(reading: Promise<void>): Promise<QuorateError | null> {
  try {
    await reading;
    return null;
  } catch (error) {
    if (QuorateError.is(error) && error.code === 'BAD_BACKUP') return error;
    throw error;
  }
}

function lostFile(target: Target, { message }: QuorateError): TargetError {
  const next = 'find out what removes or changes files there, and repeat the command';
  return new TargetError('BAD_BACKUP', `${target.name} has lost a file: ${message}`, next);
}

/** The newest backup of this cluster, if it has the same key, or none if there is no secret. */
function baseIn(
  { manifests }: Catalogue,
  clusterId: string,
  secret: string | null,
): { manifest: Manifest; key: BackupKey | null } | null {
  const manifest = manifests.findLast((each) => each.clusterId === clusterId);
  if (manifest === undefined || (manifest.encryption === undefined) !== (secret === null)) return null;
  const key = secret === null ? null : new BackupKey(secret, manifest.encryption?.salt);
  return key === null || isSignedBy(manifest, key) ? { manifest, key } : null;
}

async function removeFilesOf(target: Target, id: string): Promise<void> {
  try {
    await target.remove(manifestName(id));
    for (const name of (await target.sizes()).keys()) if (backupIdOf(name) === id) await target.remove(name);
  } catch (error) {
    // The failure of the backup is the one to report. Files without a manifest do no harm.
    if (!QuorateError.is(error)) throw error;
  }
}

/** Where clusters share a target, a younger backup without a manifest may be one that another cluster is still writing. */
const WRITING_MS_MAX = 24 * 3_600_000;

export interface Removal {
  /** Ids of the backups that are gone. */
  readonly removed: readonly string[];
  /** Why nothing was removed; null if there was no such reason. */
  readonly problem: string | null;
}

/**
 * Keeps the newest `keep` backups of this cluster that have all their files, everything after them, and all backups of other clusters.
 * `newest` was just made, and stays even if a wrong clock has given it an early id.
 */
async function removeOldBackups(target: Target, newest: Manifest, keep: number): Promise<Removal> {
  const { manifests, unreadable, sizes } = await target.catalogue();
  const [failure] = unreadable.values();
  // Such a manifest may name any file.
  if (failure !== undefined)
    return { removed: [], problem: `${failure.message}; remove that file, or mend it` };
  const own = manifests.filter(({ clusterId }) => clusterId === newest.clusterId);
  const whole = own.filter((each) => missingFiles(filesOf(each), sizes).length === 0);
  const [firstKept = ''] = [newest.id, whole.slice(-keep)[0]?.id ?? ''].sort();
  const old = own.filter(({ id }) => id < firstKept);
  const needed = namesIn(manifests.filter((each) => !old.includes(each)));
  const oldManifests = new Set(old.map(({ id }) => manifestName(id)));
  for (const name of oldManifests) await target.remove(name);
  const ofOld = namesIn(old);
  const firstWriting =
    own.length < manifests.length ? backupIdAt(newest.beganMs - WRITING_MS_MAX) : firstKept;
  for (const name of sizes.keys()) {
    const id = backupIdOf(name) ?? '';
    const isOld = id < firstKept && (ofOld.has(name) || id < firstWriting);
    if (isOld && !needed.has(name) && !oldManifests.has(name)) await target.remove(name);
  }
  return { removed: old.map(({ id }) => id), problem: null };
}

export interface BackupSummary {
  readonly id: string;
  readonly clusterId: string;
  readonly beganMs: number;
  readonly endedMs: number;
  readonly base: string | null;
  readonly encrypted: boolean;
  readonly shards: number;
  readonly keys: number;
  /** `bytes` counts all files that a restore reads, and `writtenBytes` only those that this backup has added. */
  readonly bytes: number;
  readonly writtenBytes: number;
}

interface Row extends Partial<BackupSummary> {
  readonly id: string;
  /** `complete`: all files are there, with their sizes. */
  readonly state: 'complete' | 'damaged' | 'unreadable' | 'unfinished';
  readonly problem: string | null;
}

function summaryOf(manifest: Manifest): BackupSummary {
  const { id, clusterId, beganMs, endedMs, base } = manifest;
  const files = filesOf(manifest);
  return {
    ...{ id, clusterId, beganMs, endedMs, base },
    encrypted: manifest.encryption !== undefined,
    shards: manifest.shards.length,
    keys: keysOf(manifest),
    bytes: bytesOf(files),
    writtenBytes: bytesOf(files.filter(({ name }) => backupIdOf(name) === id)),
  };
}

export async function listBackups(deps: CliDeps, name: string, isJson: boolean): Promise<number> {
  const target = await Target.open(deps, name);
  const catalogue = await target.catalogue();
  const rows: Row[] = [
    ...catalogue.manifests.map((manifest): Row => {
      const problem = missingFiles(filesOf(manifest), catalogue.sizes)[0]?.message ?? null;
      return { ...summaryOf(manifest), state: problem === null ? 'complete' : 'damaged', problem };
    }),
    ...[...catalogue.unreadable].map(([id, { message }]): Row => ({
      id,
      state: 'unreadable',
      problem: message,
    })),
    ...unfinishedIds(catalogue).map((id): Row => ({ id, state: 'unfinished', problem: null })),
  ].sort((a, b) => (a.id < b.id ? -1 : 1));
  if (isJson) deps.print(JSON.stringify({ target: target.name, backups: rows }, null, 2));
  else if (rows.length === 0) deps.print(`there is no backup in ${target.name}`);
  else for (const line of describeBackups(rows)) deps.print(line);
  return rows.some(({ problem }) => problem !== null) ? EXIT.failed : EXIT.done;
}

function describeBackups(rows: readonly Row[]): string[] {
  const cells = rows.map(({ id, state, clusterId, base, encrypted, keys, bytes = 0, writtenBytes = 0 }) => {
    if (clusterId === undefined) return [id, state];
    const kind = `${base === null ? 'full' : 'incremental'}${encrypted === true ? ', encrypted' : ''}`;
    return [id, state, kind, String(keys), bytesText(bytes), bytesText(writtenBytes), clusterId];
  });
  return [
    ...alignColumns([['backup', 'state', 'kind', 'keys', 'size', 'written', 'cluster'], ...cells]),
    ...rows.flatMap(({ id, problem }) => (problem === null ? [] : `! backup ${id}: ${problem}`)),
  ];
}

export interface VerifyOptions {
  readonly backup?: string;
  readonly keyFile?: string;
  readonly json?: boolean;
}

/** `quorate backup verify`: reads everything that a restore would read, without a cluster, and names every file that is not right. */
export async function verifyBackup(deps: CliDeps, name: string, options: VerifyOptions): Promise<number> {
  const secret = readKeyFile(options.keyFile);
  const target = await Target.open(deps, name);
  const catalogue = await target.catalogue();
  const manifest = chooseManifest(target, catalogue, options.backup, (line) => deps.printError(line));
  const isReadable = manifest.encryption === undefined || secret !== null;
  const key = isReadable ? keyFor(manifest, secret) : null;
  const pace = new Pace(deps);
  const problems = new Set(missingFiles(filesOf(manifest), catalogue.sizes).map(({ message }) => message));
  const check = (work: Promise<unknown>): Promise<unknown> =>
    work.catch((error: unknown) => {
      if (!QuorateError.is(error) || error.code !== 'BAD_BACKUP') throw error;
      problems.add(error.message);
    });

  await pace.during(async () => {
    const steps = isReadable ? manifest.shards : filesOf(manifest);
    if (isReadable) await check(readMeta(target, manifest, key));
    for (const [done, step] of steps.entries()) {
      pace.step('verifying', isReadable ? 'shard' : 'file', done, steps.length);
      let bytes = 0;
      const work =
        'files' in step
          ? readShard(target, step, key, {
              onKey: (_database, _expiryMs, item) => (bytes += item.valueEnd - item.keyStart),
              onPause: () => {
                pace.add(bytes);
                bytes = 0;
              },
            })
          : checkFile(target, step, null, (read) => pace.add(read));
      await check(work);
    }
  });

  const summary = summaryOf(manifest);
  const isGood = problems.size === 0;
  const found = `${count(summary.keys, 'key')} of ${count(summary.shards, 'shard')} in ${bytesText(summary.bytes)}`;
  const verdict = isReadable
    ? `is good: ${found}`
    : 'has all its files, with the right CRCs; with --key-file its keys are read too';
  if (options.json === true)
    deps.print(
      JSON.stringify({ ...summary, good: isGood, keysRead: isReadable, troubles: [...problems] }, null, 2),
    );
  else {
    for (const problem of problems) deps.print(`! ${problem}`);
    deps.print(`backup ${manifest.id} ${isGood ? verdict : "is damaged, and can't be restored"}`);
  }
  return isGood ? EXIT.done : EXIT.failed;
}
