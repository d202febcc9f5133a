/** Reads a shard's checkpoint and log from the nodes, switching to another replica if one fails. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import type { GroupId } from '../../foundation/base/index.js';
import type { ControlMethods, CutShard, LogPosition } from '../../foundation/ports/index.js';
import type { Pace } from '../progress.js';
import { isTransient, type ClusterCalls } from './cluster-calls.js';
import type { BackupKey } from './encryption.js';
import type { ShardBackup } from './manifest.js';
import type { Target } from './target.js';

const POLL_MS_MIN = 10;
const POLL_MS_MAX = 250;
/** How long to wait for a checkpoint. This is many times longer than the largest shard needs. */
const CHECKPOINT_MS_MAX = 1_800_000;

type Page = ControlMethods['backupRead']['response'];
type LogCall = ControlMethods['backupLog'];

export interface CopyDeps {
  readonly calls: ClusterCalls;
  readonly target: Target;
  readonly pace: Pace;
  readonly key: BackupKey | null;
}

/** `newName` returns the file name for each attempt. Resolves to null if the shard has been retired. */
export function copyCheckpoint(
  deps: CopyDeps,
  shard: GroupId,
  newName: () => string,
): Promise<ShardBackup['checkpoint'] | null> {
  const { calls } = deps;
  return calls.atReplica(shard, async (address) => {
    const { handle } = await calls.ask(address, 'backupCheckpoint', {
      clusterId: calls.cluster.clusterId,
      shard,
    });
    try {
      return await copyPages(deps, address, shard, handle, newName());
    } catch (error) {
      // Don't wait for the response. The node may be gone, and if it isn't, it closes the file on its own after a few
      // minutes.
      calls.ask(address, 'backupRead', { handle, offset: 0, release: true }).catch(() => undefined);
      throw error;
    }
  });
}

async function copyPages(
  deps: CopyDeps,
  address: string,
  shard: GroupId,
  handle: number,
  name: string,
): Promise<ShardBackup['checkpoint']> {
  const { calls, target, pace, key } = deps;
  const first = await firstPage(deps, address, handle);
  const { index, term, fileBytes, dataBytes } = first;

  async function* pages(): AsyncIterable<Uint8Array> {
    let crc = 0;
    for (let offset = 0; offset < fileBytes;) {
      const { page } =
        offset === 0 ? first : await calls.ask(address, 'backupRead', { handle, offset, release: false });
      offset += page.length;
      crc = target.adapters.crc32(page, crc);
      yield page;
      // Count the page's uncompressed size toward the rate limit, because that determines the node's work.
      pace.add(page.length * Math.max(1, dataBytes / fileBytes));
      await pace.throttle();
    }
    if (crc === first.crc) return;
    throw new QuorateError('UNAVAILABLE', `the checkpoint of shard ${shard} at ${address} is corrupt`, {
      next: "run `quorate doctor` to check the nodes' disks",
    });
  }
  return { ...(await target.write(name, pages(), key)), index, term };
}

/** Waits until the checkpoint is written. */
async function firstPage({ calls, pace }: CopyDeps, address: string, handle: number): Promise<Page> {
  const { ports } = calls.admin;
  const beganMs = ports.monoMs();
  for (;;) {
    const waitedMs = ports.monoMs() - beganMs;
    if (waitedMs > CHECKPOINT_MS_MAX)
      throw new QuorateError('DEADLINE_EXCEEDED', `${address} didn't write its checkpoint in time`);
    await ports.sleep(Math.min(POLL_MS_MAX, POLL_MS_MIN + waitedMs / 4));
    const page = await calls.ask(address, 'backupRead', { handle, offset: 0, release: false });
    if (page.isReady) return page;
    pace.add(0);
  }
}

/**
 * Calls `onRecords` with the shard's log records after `from`, up to the cut (the log position at which the backup
 * ends). Returns false if no replica still has those records, or if they don't end at the cut's index and term.
 */
export async function copyLog(
  calls: ClusterCalls,
  { position: { id: shard, index, term }, leader }: CutShard,
  from: LogPosition,
  onRecords: (records: Uint8Array) => Promise<void>,
): Promise<boolean> {
  const { clusterId } = calls.cluster;
  let node = leader;
  /** Asks each replica's node in turn, starting with the node that returned the previous page. */
  const readPage = async (
    request: LogCall['request'],
    attempt: number,
  ): Promise<LogCall['response'] | null> => {
    const replicas = calls.nodesOf(shard);
    if (attempt > 0 && replicas.length === 0) return null;
    let failure: unknown = null;
    let isGoneAtLeader = false;
    for (const each of new Set([node, ...replicas])) {
      try {
        const page = await calls.ask(calls.addressOf(each, shard), 'backupLog', request);
        isGoneAtLeader ||= page.isGone && each === replicas.at(-1);
        if (page.isGone) continue;
        node = each;
        return page;
      } catch (error) {
        if (!isTransient(error)) throw error;
        failure = error;
      }
    }
    if (isGoneAtLeader || !QuorateError.is(failure)) return null;
    throw failure;
  };

  let [after, offset] = [{ index: from.index, term: from.term }, 0];
  while (after.index < index) {
    const request = { clusterId, shard, after, offset, until: { index, term } };
    const page = await calls.persist((attempt) => readPage(request, attempt));
    if (page === null) return false;
    await onRecords(page.records);
    ({ after, offset } = page);
  }
  return after.index === index && after.term === term;
}
