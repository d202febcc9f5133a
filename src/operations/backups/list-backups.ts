/** `quorate backup list`: the backups of a target. It reads only manifests and the list of files, and needs no cluster and no key. */
import { alignColumns, bytesText } from '../text.js';
import type { CliDeps } from '../../cli/runtime/cli-deps.js';
import { EXIT } from '../../cli/runtime/exit-codes.js';
import { backupIdOf, bytesOf, filesOf, keysOf, type Manifest } from './manifest.js';
import { missingFiles, Target, unfinishedIds } from './target.js';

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

export function summaryOf(manifest: Manifest): BackupSummary {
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
  else for (const line of describe(rows)) deps.print(line);
  return rows.some(({ problem }) => problem !== null) ? EXIT.failed : EXIT.done;
}

function describe(rows: readonly Row[]): string[] {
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
