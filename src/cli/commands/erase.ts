/** `quorate erase`: erases deleted values from the files of all nodes now. */
import type { Command } from 'commander';

import { count, numbered, QuorateError } from '../../foundation/base/index.js';
import { Interrupt, isAccessError, orFailure } from '../../operations/cluster.js';
import type { NodeErasure } from '../../foundation/ports/index.js';
import { alignColumns, indent } from '../output/tables.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT, OTHER_EXITS_HELP } from '../runtime/exit-codes.js';
import { showProgress } from '../runtime/progress.js';

/** Longer than a shard stores a session's reply. */
const TIMEOUT_MS = 900_000;
const CALL_MS = 10_000;
const POLL_MS = 500;
/** The command gives up after this many calls in a row have failed. */
const FAILURES_MAX = 20;
const SHOWN_PREFIXES_MAX = 20;

const HELP = `
Every node rewrites its checkpoints, its log and its cold tier, without the values that were deleted, overwritten, expired
or evicted before the command started. No live key is changed. Backups aren't erased. To erase regularly, set
erase.withinMs (docs/operations/erasure.md).`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, erase, {
      examples: ['quorate erase'],
      timeoutMs: TIMEOUT_MS,
      timeoutHelp: 'how long to wait for the nodes to finish',
      exitHelp: `Exit codes: 0 every node has finished; 1 a node is unreachable or hasn't finished; ${OTHER_EXITS_HELP}`,
    })
    .addHelpText('after', HELP);
}

async function erase(run: CommandRun): Promise<number> {
  let line = 'erasing';
  const interrupt = new Interrupt(run.ports);
  const finished = follow(run, interrupt, (rows) => (line = describeProgress(rows)));
  const nodes = await showProgress(run, finished, run.ports.monoMs(), () => line).finally(interrupt.dispose);
  const failed = nodes.filter(({ state }) => state !== 'erased').map(({ node }) => node);
  const remains = remainsOf(nodes);
  run.print({ erased: failed.length === 0, remains, nodes }, [
    ...alignColumns(nodes.map(({ node, state, detail }) => [`node ${node}`, state, detail])),
    failed.length === 0
      ? 'deleted values are erased from the files of every node'
      : `! deleted values may remain on ${numbered('node', failed)}; run the command again once that is resolved`,
    'not erased (docs/operations/erasure.md):',
    ...indent(remains),
  ]);
  return failed.length === 0 ? EXIT.done : EXIT.failed;
}

/** What can still tell something about deleted keys after an erasure. */
function remainsOf(nodes: readonly NodeErasure[]): string[] {
  const prefixes = [...new Set(nodes.flatMap(({ keptPrefixes }) => keptPrefixes))];
  const more = prefixes.length > SHOWN_PREFIXES_MAX ? ', and more (see --json)' : '';
  const listed = `${prefixes.slice(0, SHOWN_PREFIXES_MAX).join(', ')}${more}`;
  return [
    ...(prefixes.length === 0
      ? []
      : [
          `key prefixes that are kept for automatic placement, until three days after their last use: ${listed}`,
        ]),
    "the IDs from XADD IDMP, even of deleted entries, until their stream is deleted or XCFGSET changes the stream's settings",
    'key names in logs, the audit trail and events, including those of former placements',
    'scripts, functions, users, settings and rules, and backups and exports',
  ];
}

/** Polls until every node that responds has finished, the time is up, or the user interrupts. */
async function follow(
  run: CommandRun,
  interrupt: Interrupt,
  onProgress: (nodes: readonly NodeErasure[]) => void,
): Promise<readonly NodeErasure[]> {
  const { ports } = run;
  const untilMs = ports.monoMs() + run.timeoutMs;
  const id = ports.entropy.bytes(8).toHex();
  let { nodes } = await run.call('erase', { action: 'start', id }, CALL_MS);
  // The nodes don't respond at the same instant, so a replica that moves could be missed by a single poll.
  for (let finalPolls = 0, failures = 0; finalPolls < 2 && ports.monoMs() < untilMs;) {
    onProgress(nodes);
    await ports.sleep(POLL_MS);
    if (interrupt.hasFired)
      throw new QuorateError('OUTCOME_UNKNOWN', 'interrupted: the nodes continue to erase', {
        next: 'run `quorate erase` again to see whether they have finished',
      });
    const action = nodes.some(({ state }) => state === 'unknown') ? 'start' : 'status';
    const reply = await orFailure(run.call('erase', { action, id }, CALL_MS));
    if (QuorateError.is(reply)) {
      if (isAccessError(reply) || ++failures >= FAILURES_MAX) throw reply;
      continue;
    }
    ({ nodes } = reply);
    failures = 0;
    const isFinal = nodes.every(({ state }) => state === 'erased' || state === 'unreachable');
    finalPolls = isFinal ? finalPolls + 1 : 0;
  }
  return nodes;
}

function describeProgress(nodes: readonly NodeErasure[]): string {
  const total = nodes.reduce((sum, { replicas }) => sum + replicas, 0);
  const erased = nodes.reduce((sum, { erasedReplicas }) => sum + erasedReplicas, 0);
  const busy = nodes.find(({ state }) => state === 'erasing');
  return `erased ${erased} of ${count(total, 'replica')}${busy ? `; node ${busy.node}: ${busy.detail}` : ''}`;
}
