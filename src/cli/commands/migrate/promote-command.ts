/** `quorate promote`: waits until a following cluster has caught up, and then lets its clients write. */
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { ClusterRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { showProgress } from '../../runtime/progress.js';
import {
  copiedUpToOf,
  copyNoteOf,
  drawWriter,
  makeWritable,
  readOnlyOf,
  setCopiedUpTo,
  setCopyNote,
} from '../../../operations/copies/read-only.js';
import { CHECK } from '../../../operations/copies/following.js';
import { withBulk } from '../../../operations/copies/with-bulk.js';

/** How long the follower is waited for, by default. */
export const PROMOTION_MS = 30_000;
const POLL_MS = 100;

const HELP = `
Stop the writes to the source first. Then the cluster has all of them when this command ends.
If keys were skipped or the copy is in doubt, it says so, asks for confirmation, and exits with 1.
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

/** Resolves to the exit code. */
export function promote(run: ClusterRun, { force }: { readonly force?: boolean }): Promise<number> {
  return withBulk(run, async (bulk) => {
    const found = await readOnlyOf(run);
    if (found === null) {
      run.print({ isPromoted: false, copiedUpTo: null, problems: null }, ['the cluster is writable already']);
      return EXIT.done;
    }
    const hasWriter = found.writer !== 0;
    if (hasWriter && force !== true)
      await showProgress(
        run,
        untilCaughtUp(run),
        run.deps.tty.monoMs(),
        () => 'waiting for the follower to catch up',
      );
    const copy = hasWriter ? await copyStateOf(run) : { upToMs: 0, problems: null };
    if (hasWriter && (force === true || copy.problems !== null))
      await run.confirm(`Promoting now: ${copyText(copy)}`);

    // The follower draws a new token after each failure.
    const present = await readOnlyOf(run);
    await makeWritable(run, bulk, present?.reason === found.reason ? present : found);
    await setCopiedUpTo(run, 0);
    await tellAllNodes(run);
    const copiedUpTo = copy.upToMs === 0 ? null : new Date(copy.upToMs).toISOString();
    run.print({ isPromoted: true, copiedUpTo, problems: copy.problems }, [
      `cluster ${bulk.clusterId} takes writes now${hasWriter ? `; ${copyText(copy)}` : ''}`,
    ]);
    return copy.problems === null ? EXIT.done : EXIT.failed;
  });
}

interface CopyState {
  /** 0: the first copy has not finished. */
  readonly upToMs: number;
  readonly problems: string | null;
}

async function copyStateOf(run: ClusterRun): Promise<CopyState> {
  const upToMs = await copiedUpToOf(run);
  return { upToMs, problems: upToMs === 0 ? 'any key may be missing' : await copyNoteOf(run, 'problems') };
}

async function untilCaughtUp(run: ClusterRun): Promise<void> {
  const { tty } = run.deps;
  const endMs = tty.monoMs() + run.timeoutMs;
  const id = drawWriter();
  await setCopyNote(run, 'check', `${CHECK.requested} ${id}`);
  while ((await copyNoteOf(run, 'check')) !== `${CHECK.done} ${id}`) {
    if (tty.monoMs() > endMs) {
      throw new QuorateError(
        'REFUSED',
        `the follower has not caught up: ${copyText(await copyStateOf(run))}`,
        {
          next: 'nothing was changed; check that it runs and reaches its source, or wait longer with --timeout (with --method scan it copies all keys again); `quorate promote --force` does without it',
        },
      );
    }
    await tty.sleep(POLL_MS);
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

function copyText({ upToMs, problems }: CopyState): string {
  const upTo = new Date(upToMs).toISOString();
  if (problems === null) return `it has all writes of its source up to ${upTo}`;
  return `the copy is not complete: ${problems}${upToMs === 0 ? '' : `; other changes are copied up to ${upTo}`}`;
}
