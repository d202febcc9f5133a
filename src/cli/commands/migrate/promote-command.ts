/** `quorate promote`: waits until a following cluster has caught up, and then lets its clients write. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { ClusterRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { showProgress } from '../../runtime/progress.js';
import { copiedUpToOf, makeWritable, readOnlyOf, setCopiedUpTo } from '../../runtime/read-only.js';
import { withBulk } from './with-bulk.js';

/** How long the follower is waited for, by default. */
export const PROMOTION_MS = 30_000;
const POLL_MS = 100;
/** The first new report may have been under way when the command began; the second was begun after that (mirror/following.ts). */
const REPORTS_AWAITED = 2;

const HELP = `
Stop the writes to the source first. Then the cluster has all of them when this command ends.
A follower that still runs can write no more, and ends. The source is not changed.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, promote, {
      examples: ['quorate promote --context standby', 'quorate promote --force   # the source is lost'],
      asks: true,
      timeoutMs: PROMOTION_MS,
      timeoutHelp: 'how long to wait for the follower to catch up',
    })
    .option('--force', 'do not wait for the follower; writes that it has not copied are missing')
    .addHelpText('after', HELP);
}

export function promote(run: ClusterRun, { force }: { readonly force?: boolean }): Promise<void> {
  return withBulk(run, async (bulk) => {
    const found = await readOnlyOf(run);
    if (found === null)
      return run.print({ isPromoted: false, copiedUpTo: null }, ['the cluster is writable already']);
    const hasWriter = found.writer !== 0;
    if (hasWriter && force === true) await run.confirm(`Promoting now: ${copyText(await copiedUpToOf(run))}`);
    else if (hasWriter)
      await showProgress(
        run,
        untilCaughtUp(run),
        run.deps.tty.monoMs(),
        () => 'waiting for the follower to catch up',
      );

    const upToMs = hasWriter ? await copiedUpToOf(run) : 0;
    // The follower draws a new token after each failure.
    const present = await readOnlyOf(run);
    await makeWritable(run, bulk, present?.reason === found.reason ? present : found);
    await setCopiedUpTo(run, 0);
    await tellAllNodes(run);
    run.print({ isPromoted: true, copiedUpTo: upToMs === 0 ? null : new Date(upToMs).toISOString() }, [
      `cluster ${bulk.clusterId} takes writes now${hasWriter ? `; ${copyText(upToMs)}` : ''}`,
    ]);
  });
}

async function untilCaughtUp(run: ClusterRun): Promise<void> {
  const { tty } = run.deps;
  const endMs = tty.monoMs() + run.timeoutMs;
  let upToMs = await copiedUpToOf(run);
  for (let reports = 0; reports < REPORTS_AWAITED;) {
    if (tty.monoMs() > endMs) {
      throw new QuorateError('REFUSED', `the follower has not caught up: ${copyText(upToMs)}`, {
        next: 'nothing was changed; check that it runs and reaches its source, or wait longer with --timeout; `quorate promote --force` does without it',
      });
    }
    await tty.sleep(POLL_MS);
    const reportedMs = await copiedUpToOf(run);
    if (reportedMs !== upToMs && reportedMs !== 0) reports++;
    upToMs = reportedMs;
  }
}

/** A node that reads a setting gets the newest map with it. One that can't be reached learns of it from the others. */
async function tellAllNodes(run: ClusterRun): Promise<void> {
  const { nodes } = await run.call('cluster', { forwarded: false });
  const request = { action: 'get', name: 'readOnly', value: '' } as const;
  const alive = nodes.filter(({ isAlive }) => isAlive);
  await Promise.allSettled(
    alive.map(({ addresses }) => run.at(addresses.grpc).call('config', request, 2000)),
  );
}

function copyText(upToMs: number): string {
  return upToMs === 0
    ? 'the copy is not complete, and any key may be missing'
    : `it has all writes of its source up to ${new Date(upToMs).toISOString()}`;
}
