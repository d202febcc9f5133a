/**
 * A cut is a consistent point in time that can be restored, and a target is a location that stores backups. This file
 * works out which cuts a target has, which one the user means, and which files that cut needs
 * (docs/design/copies.md#backups-and-the-archive).
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { mapConcurrently } from '../cluster.js';
import { timeText } from '../text.js';
import type { BackupKey } from './encryption.js';
import { corrupt, CorruptFileError, TargetError } from './errors.js';
import {
  cutIdOf,
  cutNumberOf,
  filesOf,
  isSignedBy,
  manifestName,
  parseCutName,
  type LogPart,
  type Manifest,
} from './manifest.js';
import { chooseManifest, missingFiles, requireKnownVersion, type Catalog, type Target } from './target.js';

/** The time between two cuts counts as a gap if it exceeds both this many archive intervals and `GAP_MS_MIN`. */
const GAP_INTERVALS = 3;
const GAP_MS_MIN = 10_000;

export interface CutChoice {
  /** The id of a backup or of one of its cuts. If `at` is set too, this id only selects the cluster. */
  readonly backup?: string;
  /** The point in time to restore, in milliseconds since the epoch. */
  readonly at?: number;
}

/** What the file names alone reveal about a cut. */
export interface ListedCut extends Pick<Manifest, 'id' | 'cut' | 'cutMs'> {
  /** The name of its manifest. */
  readonly name: string;
  readonly backup: Manifest;
}

export interface Period {
  readonly clusterId: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/**
 * A backup's cuts, oldest first. Each cut builds on the previous one, so the list stops at the first missing file,
 * which `problem` reports.
 */
export function cutsOf(
  catalog: Catalog,
  backup: Manifest,
): { cuts: ListedCut[]; problem: TargetError | null } {
  const { id } = backup;
  const [missing] = missingFiles(filesOf(backup), catalog.sizes);
  if (missing !== undefined) return { cuts: [], problem: missing };
  const names = (catalog.directories.get(id) ?? []).filter((name) => !name.endsWith('.tmp'));
  const fileCounts = new Map<number, number>();
  const later = names.flatMap((name) => {
    const listed = parseCutName(name);
    if (listed === null) fileCounts.set(cutNumberOf(name), (fileCounts.get(cutNumberOf(name)) ?? 0) + 1);
    return listed === null ? [] : [{ ...listed, name }];
  });
  const cuts: ListedCut[] = [{ id, cut: 0, cutMs: backup.cutMs, name: manifestName(id), backup }];
  for (const { cut, cutMs, fileCount, name } of later.sort((a, b) => a.cut - b.cut)) {
    if (cut !== cuts.length || (fileCounts.get(cut) ?? 0) < fileCount)
      return {
        cuts,
        problem: corrupt(`${id}/${cuts.length}.*`, "is incomplete: one of that cut's files is missing"),
      };
    cuts.push({ id, cut, cutMs, name, backup });
  }
  return { cuts, problem: null };
}

function cutsOfCluster(catalog: Catalog, clusterId: string): ListedCut[] {
  return catalog.manifests
    .filter((backup) => backup.clusterId === clusterId)
    .flatMap((backup) => cutsOf(catalog, backup).cuts)
    .sort((a, b) => a.cutMs - b.cutMs);
}

/**
 * `restore --at` selects a cut for times up to this many milliseconds after the cut. Returns 0 for a plain backup,
 * which has only one cut, unlike an archive.
 */
export function coverageMsOf({ backup: { intervalMs } }: ListedCut): number {
  return intervalMs === 0 ? 0 : Math.max(GAP_MS_MIN, GAP_INTERVALS * intervalMs);
}

function windowsOf(cuts: readonly ListedCut[]): Period[] {
  const windows: { clusterId: string; fromMs: number; toMs: number }[] = [];
  let reachedMs = -Infinity;
  for (const cut of cuts) {
    const last = windows.at(-1);
    if (last !== undefined && cut.cutMs <= reachedMs) last.toMs = cut.cutMs;
    else if (coverageMsOf(cut) > 0)
      windows.push({ clusterId: cut.backup.clusterId, fromMs: cut.cutMs, toMs: cut.cutMs });
    if (coverageMsOf(cut) > 0) reachedMs = Math.max(reachedMs, cut.cutMs + coverageMsOf(cut));
  }
  return windows;
}

/** The periods that a target's archives can restore, and the gaps between them, grouped by cluster and oldest first. */
export function periodsIn(catalog: Catalog): { windows: Period[]; gaps: Period[] } {
  const clusterIds = new Set(catalog.manifests.map(({ clusterId }) => clusterId));
  const windows = [...clusterIds].flatMap((clusterId) => windowsOf(cutsOfCluster(catalog, clusterId)));
  const gaps = windows.flatMap(({ clusterId, toMs }, i) => {
    const next = windows[i + 1];
    return next?.clusterId === clusterId ? [{ clusterId, fromMs: toMs, toMs: next.fromMs }] : [];
  });
  return { windows, gaps };
}

/**
 * Returns the cut that the user chose, or the newest cut by default. If the newest cut is corrupt, this throws rather
 * than silently using an older one.
 */
export function chooseCut(
  target: Target,
  catalog: Catalog,
  { backup: wanted, at }: CutChoice,
  note: (line: string) => void,
): ListedCut {
  const [id, number = '0'] = wanted?.split('@') ?? [];
  const backup = chooseManifest(target, catalog, id, note);
  if (at !== undefined) {
    // Search other clusters' cuts too, because a restored cluster often archives to the same target as the old one.
    const others = id === undefined ? catalog.manifests.toReversed() : [];
    for (const clusterId of new Set([backup, ...others].map((each) => each.clusterId))) {
      const cut = cutAt(cutsOfCluster(catalog, clusterId), at);
      if (cut !== undefined) return cut;
    }
    throw notCovered(cutsOfCluster(catalog, backup.clusterId), at, target);
  }
  const { cuts, problem } = cutsOf(catalog, backup);
  if (id === undefined && problem !== null) throw problem;
  const cut = id === undefined ? cutsOfCluster(catalog, backup.clusterId).at(-1) : cuts[Number(number)];
  if (cut !== undefined) return cut;
  throw (
    problem ??
    new TargetError('INVALID_ARGUMENT', `backup ${backup.id} has no cut ${number}`, seeList(target))
  );
}

function cutAt(cuts: readonly ListedCut[], atMs: number): ListedCut | undefined {
  const before = cuts.findLast(({ cutMs }) => cutMs <= atMs);
  const isCovered =
    before !== undefined &&
    (atMs <= before.cutMs + (before === cuts.at(-1) ? coverageMsOf(before) : 0) ||
      windowsOf(cuts).some(({ fromMs, toMs }) => fromMs <= atMs && atMs <= toMs));
  return isCovered ? before : undefined;
}

function notCovered(cuts: readonly ListedCut[], atMs: number, target: Target): TargetError {
  const before = cuts.findLast(({ cutMs }) => cutMs <= atMs);
  const after = cuts.find(({ cutMs }) => cutMs > atMs);
  const where =
    before === undefined
      ? 'before the first cut'
      : after === undefined
        ? 'after the last cut'
        : 'in a gap in the archive';
  return new TargetError(
    'REJECTED',
    `${timeText(atMs)} is ${where}`,
    nearest(before, after) ?? seeList(target),
  );
}

function nearest(before: ListedCut | undefined, after: ListedCut | undefined): string | null {
  const choices = [before, after].flatMap((cut) =>
    cut === undefined ? [] : `--backup ${cutIdOf(cut)} (${timeText(cut.cutMs)})`,
  );
  return choices.length === 0 ? null : `omit --at and choose the nearest cut: ${choices.join(', or ')}`;
}

function seeList(target: Target): string {
  return `run quorate backup list ${target.name} to see the available backups`;
}

/** If `work` finds a corrupt file, the error is rethrown with a hint: the nearest cuts that don't need that file. */
export async function suggestingIntactCuts<T>(catalog: Catalog, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof CorruptFileError)) throw error;
    const [id] = error.file.split('/');
    const backup = catalog.manifests.find((each) => each.id === id);
    if (backup === undefined) throw error;
    const cuts = cutsOfCluster(catalog, backup.clusterId);
    const firstBad = cutNumberOf(error.file);
    const lastGood = cuts.find((cut) => cut.id === id && cut.cut === firstBad - 1);
    const before = lastGood ?? cuts.findLast((cut) => cut.id !== id && cut.cutMs <= backup.cutMs);
    const next = nearest(
      before,
      cuts.find((cut) => cut.id !== id && cut.cutMs > (lastGood ?? backup).cutMs),
    );
    throw next === null ? error : new TargetError(error.code, error.message, next);
  }
}

/**
 * Merges the cut's manifest with the earlier ones, so that each shard has its whole log. With an encryption key, every
 * manifest's HMAC must be valid.
 */
export async function openCut(
  target: Target,
  catalog: Catalog,
  { backup, cut }: ListedCut,
  key: BackupKey | null,
): Promise<Manifest> {
  const later = await mapConcurrently(cutsOf(catalog, backup).cuts.slice(1, cut + 1), async ({ name }) => {
    const manifest = await target.readManifest(name, catalog.sizes.get(name) ?? 0);
    if (manifest === null || QuorateError.is(manifest)) throw manifest ?? corrupt(name, 'is missing');
    if (key !== null && !isSignedBy(manifest, key)) throw corrupt(name, "doesn't match its signature");
    return manifest;
  });
  const all = [backup, ...later];
  const logs = new Map<string, LogPart[]>();
  for (const { checkpoint, log } of all.flatMap(({ shards }) => shards)) {
    if (!logs.has(checkpoint.name)) logs.set(checkpoint.name, []);
    for (const part of log) logs.get(checkpoint.name)?.push(part);
  }
  const last = later.at(-1) ?? backup;
  requireKnownVersion(`backup ${cutIdOf(last)}`, last);
  const shards = last.shards.map((shard) => ({ ...shard, log: logs.get(shard.checkpoint.name) ?? [] }));
  const used = new Set(shards.flatMap(({ log }) => log.map(({ name }) => name)));
  return { ...last, shards, logs: all.flatMap((each) => each.logs).filter(({ name }) => used.has(name)) };
}

/**
 * The highest key version in any of the target's backups and cuts. A restored cluster starts above this version, so
 * that no version is reused. Other clusters' backups count too, because those clusters may have been restored from the
 * same original cluster.
 */
export async function highestVersionIn(target: Target, catalog: Catalog, chosen: Manifest): Promise<number> {
  const newest = await mapConcurrently(catalog.manifests, async (backup) => {
    // Names sort by cut number. Skip corrupt manifests, so that they don't hide the remaining ones.
    for (const name of (catalog.directories.get(backup.id) ?? []).toReversed()) {
      if (parseCutName(name) === null) continue;
      const manifest = await target.readManifest(name, catalog.sizes.get(name) ?? 0);
      if (manifest !== null && !QuorateError.is(manifest)) return manifest;
    }
    return backup;
  });
  return [chosen, ...newest]
    .flatMap(({ shards }) => shards)
    .reduce((max, { version }) => Math.max(max, version), 0);
}
