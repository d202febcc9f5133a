/** Copies one shard into a backup: its changes since the backup before if that is cheap, and else a checkpoint. */
import { QuorateError } from '../../base/errors/index.js';
import { concatBytes } from '../../base/index.js';
import { KeyRecordKind } from '../../codec/index.js';
import { SnapshotReader, type SnapshotHeader } from '../../kv/index.js';
import type { ControlMethods, ShardInfo } from '../../ports/index.js';
import type { Pace } from '../progress.js';
import { asChunks } from './chunk-reader.js';
import type { ClusterCalls } from './cluster-calls.js';
import type { BackupKey } from './encryption.js';
import { decoding } from './errors.js';
import { bytesOf, type ShardBackup } from './manifest.js';
import { ChangedKeys, snapshotChunks } from './shard-content.js';
import type { Target } from './target.js';

/** A restore holds all changes of a shard in memory, and reads a file for each backup since the checkpoint. */
const CHANGES_BYTES_MAX = 32 * 1024 * 1024;
const CHANGES_FILES_MAX = 16;
/** Changes are cheap up to half of the checkpoint's size, and at least up to this. */
const CHEAP_BYTES_MIN = 64 * 1024;
const POLL_MS_MIN = 10;
const POLL_MS_MAX = 250;
/** Many times what the checkpoint of the largest shard takes. */
const CHECKPOINT_MS_MAX = 1_800_000;

type Page = ControlMethods['backupRead']['response'];

export interface CopyDeps {
  readonly calls: ClusterCalls;
  readonly target: Target;
  readonly pace: Pace;
  readonly key: BackupKey | null;
  readonly backupId: string;
}

/** `base`: the shard in the backup before, whose files are all there. */
export function copyShard(deps: CopyDeps, shard: ShardInfo, base: ShardBackup | null): Promise<ShardBackup> {
  return deps.calls.atReplica(
    shard.id,
    async (address) =>
      (base && (await copyChanges(deps, address, base))) ?? copyCheckpoint(deps, address, shard),
  );
}

/** Null if the changes can't be told, or are not cheap. */
async function copyChanges(deps: CopyDeps, address: string, base: ShardBackup): Promise<ShardBackup | null> {
  const { calls, target, pace, key, backupId } = deps;
  const { clusterId } = calls.cluster;
  const earlier = base.files.slice(1);
  const cheapBytes = Math.max(CHEAP_BYTES_MIN, bytesOf(base.files.slice(0, 1)) / 2);
  const changed = new ChangedKeys();
  let bytesLeft = Math.min(CHANGES_BYTES_MAX, cheapBytes) - bytesOf(earlier);
  let after = { index: base.index, term: base.term, version: base.version };
  // Pages are read without a pause, since the feed drops its oldest events meanwhile.
  for (;;) {
    const page = await calls.ask(address, 'backupChanges', { clusterId, shard: base.id, after });
    pace.add(page.records.length);
    bytesLeft -= page.records.length;
    if (page.status === 'unknown' || bytesLeft < 0) return null;
    changed.add(page.records);
    after = page.next;
    if (page.status === 'more') continue;

    const records = [...changed.records.values()];
    const cut = { ...base, ...after, timeMs: page.timeMs, keys: page.keys };
    if (records.length === 0) return cut;
    // The replica could not show the value of a key, although no later event replaced it.
    const lacksValue = records.some(([kind]) => kind === KeyRecordKind.superseded);
    if (lacksValue || earlier.length >= CHANGES_FILES_MAX) return null;
    const file = await target.write(
      `${backupId}/shard-${base.id}.changes`,
      asChunks(concatBytes(records)),
      key,
    );
    await pace.throttle();
    return { ...cut, files: [...base.files, file] };
  }
}

async function copyCheckpoint(deps: CopyDeps, address: string, shard: ShardInfo): Promise<ShardBackup> {
  const { calls } = deps;
  const { cut } = await calls.ask(address, 'backupCut', {
    clusterId: calls.cluster.clusterId,
    shard: shard.id,
  });
  try {
    return await copyCut(deps, address, shard, cut);
  } catch (error) {
    // The answer is not waited for: the node may be gone, and else gives up the cut by itself some minutes later.
    calls.ask(address, 'backupRead', { cut, offset: 0, release: true }).catch(() => undefined);
    throw error;
  }
}

async function copyCut(deps: CopyDeps, address: string, shard: ShardInfo, cut: number): Promise<ShardBackup> {
  const { calls, target, pace, key, backupId } = deps;
  const { id, firstSlot, lastSlot } = shard;
  const first = await firstPage(deps, address, cut);
  const { index, term, fileBytes, dataBytes } = first;
  const rotten = new QuorateError('UNAVAILABLE', `the checkpoint of shard ${id} at ${address} is damaged`, {
    next: '`quorate doctor` looks at the disks of the nodes',
  });
  const header = await headerOf(first.page, deps).catch((error: unknown) => {
    throw QuorateError.is(error) && error.code === 'BAD_BACKUP' ? rotten : error;
  });

  async function* pages(): AsyncIterable<Uint8Array> {
    let crc = 0;
    for (let offset = 0; offset < fileBytes;) {
      const { page } =
        offset === 0 ? first : await calls.ask(address, 'backupRead', { cut, offset, release: false });
      offset += page.length;
      crc = target.adapters.crc32(page, crc);
      yield page;
      // What a checkpoint costs its node depends on the keys and values, however well they compress.
      pace.add(page.length * Math.max(1, dataBytes / fileBytes));
      await pace.throttle();
    }
    if (crc !== first.crc) throw rotten;
  }
  const file = await target.write(`${backupId}/shard-${id}.ckpt`, pages(), key, fileBytes);
  const { lastVersion: version, itemCount: keys } = header;
  const timeMs = Math.max(first.timeMs, header.timestampMs);
  return { id, firstSlot, lastSlot, index, term, version, timeMs, keys, files: [file] };
}

/** Waits until the checkpoint is written. */
async function firstPage({ calls, pace }: CopyDeps, address: string, cut: number): Promise<Page> {
  const { ports } = calls.admin;
  const beganMs = ports.monoMs();
  for (;;) {
    const waitedMs = ports.monoMs() - beganMs;
    if (waitedMs > CHECKPOINT_MS_MAX)
      throw new QuorateError('DEADLINE_EXCEEDED', `${address} writes no checkpoint`);
    await ports.sleep(Math.min(POLL_MS_MAX, POLL_MS_MIN + waitedMs / 4));
    const page = await calls.ask(address, 'backupRead', { cut, offset: 0, release: false });
    if (page.isReady) return page;
    pace.add(0);
  }
}

/** The first chunk of a snapshot is small, and lies within the first page. */
async function headerOf(page: Uint8Array, { target }: CopyDeps): Promise<SnapshotHeader> {
  const name = 'a checkpoint of the cluster';
  const reader = new SnapshotReader(() => undefined);
  for await (const chunk of snapshotChunks(name, asChunks(page), target.adapters)) {
    decoding(name, () => reader.push(chunk));
    break;
  }
  const header = decoding(name, () => reader.header);
  reader.drop();
  return header;
}
