/** Ends the copy that follow.ts keeps, and makes the cluster writable (docs/design/copies.md#promotion). */
import { QuorateError } from '../foundation/base/errors/index.js';
import type { AdminClient } from './cluster.js';
import { withBulk } from './copies/claim.js';
import { CHECK } from './copies/promotion-requests.js';
import {
  copiedUpToOf,
  copyNoteOf,
  isoTimeOf,
  makeWritable,
  randomWriterToken,
  readOnlyOf,
  setCopiedUpTo,
  setCopyNote,
} from './copies/read-only.js';
import type { OnProgress } from './progress.js';

const PROMOTION_POLL_MS = 50;

export interface PromotionResult {
  /** `promoted` is false if the cluster was already writable. `problems` describes what the copy is missing. */
  readonly summary: {
    readonly promoted: boolean;
    readonly copiedUpTo: string | null;
    readonly problems: string | null;
  };
  readonly clusterId: string;
  /** Describes how complete the copy is. Null if nothing was being copied to the cluster. */
  readonly copy: string | null;
}

/** Waits up to the client's timeout for the follower to catch up, then makes the cluster writable. */
export function promote(
  admin: AdminClient,
  { force }: { readonly force?: boolean | undefined },
  onProgress: OnProgress,
): Promise<PromotionResult> {
  return withBulk(admin, async (bulk) => {
    const { clusterId } = bulk;
    const found = await readOnlyOf(admin);
    if (found === null)
      return { summary: { promoted: false, copiedUpTo: null, problems: null }, clusterId, copy: null };
    const hasWriter = found.writer !== 0;
    if (hasWriter && force !== true)
      await untilCaughtUp(admin, onProgress).finally(() => onProgress({ kind: 'idle' }));
    const copy = hasWriter ? await copyStateOf(admin) : { upToMs: 0, problems: null };
    if (hasWriter && (force === true || copy.problems !== null))
      await admin.ports.confirm?.(`Promoting now: ${copyText(copy)}`);

    // Read the setting again, because the follower stores a new token after each failure.
    const present = await readOnlyOf(admin);
    await makeWritable(admin, bulk, present?.reason === found.reason ? present : found);
    await setCopiedUpTo(admin, 0);
    await refreshAllNodes(admin);
    const summary = { promoted: true, copiedUpTo: isoTimeOf(copy.upToMs), problems: copy.problems };
    return { summary, clusterId, copy: hasWriter ? copyText(copy) : null };
  });
}

interface CopyState {
  /** The time up to which the source has been copied. 0 if the initial copy hasn't finished. */
  readonly upToMs: number;
  readonly problems: string | null;
}

async function copyStateOf(admin: AdminClient): Promise<CopyState> {
  const upToMs = await copiedUpToOf(admin);
  return { upToMs, problems: upToMs === 0 ? 'any key may be missing' : await copyNoteOf(admin, 'problems') };
}

async function untilCaughtUp(admin: AdminClient, onProgress: OnProgress): Promise<void> {
  const { ports } = admin;
  const endMs = ports.monoMs() + admin.timeoutMs;
  const id = randomWriterToken();
  await setCopyNote(admin, 'check', `${CHECK.requested} ${id}`);
  for (;;) {
    const answer = await copyNoteOf(admin, 'check');
    if (answer === `${CHECK.done} ${id}`) return;
    if (answer === `${CHECK.written} ${id}`) {
      throw new QuorateError('REJECTED', 'the source took writes during the final check', {
        next: 'nothing was changed, and the cluster still follows the source. Stop its writers, or pause them for long enough (on Redis: CLIENT PAUSE 600000 WRITE), and run the command again',
      });
    }
    if (ports.monoMs() > endMs) {
      throw new QuorateError(
        'REJECTED',
        `the follower has not caught up: ${copyText(await copyStateOf(admin))}`,
        {
          next: 'nothing was changed. Check that the follower is running and can reach its source, or raise --timeout (without PSYNC, it may have to compare all values). To promote without waiting, run `quorate promote --force`',
        },
      );
    }
    onProgress({ kind: 'waiting' });
    await ports.sleep(PROMOTION_POLL_MS);
  }
}

/**
 * Makes each node see that the cluster is writable. Reading a setting from a node makes it fetch the latest cluster
 * state. Unreachable nodes get that state from the other nodes later.
 */
async function refreshAllNodes(admin: AdminClient): Promise<void> {
  const { nodes } = await admin.call('cluster', { forwarded: false });
  const request = { action: 'get', name: 'readOnly', value: '' } as const;
  const alive = nodes.filter(({ isAlive }) => isAlive);
  await Promise.allSettled(
    alive.map(({ addresses }) => admin.at(addresses.grpc).call('config', request, 2000)),
  );
}

function copyText({ upToMs, problems }: CopyState): string {
  const upTo = new Date(upToMs).toISOString();
  if (problems === null) return `it has all writes from its source up to ${upTo}`;
  return `the copy is not complete: ${problems}${upToMs === 0 ? '' : `; other changes are copied up to ${upTo}`}`;
}
