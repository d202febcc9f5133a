/** Mutants that serve or notify clients in the wrong order. */
import type { Mutant } from './mutant.js';

const POPS = { kind: 'order', run: 'pops' } as const;
const INVALIDATIONS = { kind: 'order', run: 'invalidations' } as const;
const PIPELINES = { kind: 'order', run: 'pipelines' } as const;

export const ORDER_MUTANTS: readonly Mutant[] = [
  {
    name: 'shards-unordered',
    rule: "a connection's commands take effect in order, also in different shards",
    arena: PIPELINES,
    file: 'src/server/gateway/routing/dispatcher.ts',
    find: 'client.keepsOrder) === true && !request.isQuery',
    replace: 'client.keepsOrder) === true && request.isQuery',
  },
  {
    name: 'held-passes-other-shard',
    rule: 'a held command waits for those in flight to another shard',
    arena: PIPELINES,
    file: 'src/server/gateway/routing/sequencer.ts',
    find: "if (held.isInOrder && inFlightTo !== NO_SHARD && inFlightTo !== held.shards[0]) return 'responses';",
    replace: '',
  },
  {
    name: 'batch-passes-other-shard',
    rule: "a pipeline's transaction waits for the commands in flight",
    arena: PIPELINES,
    file: 'src/server/gateway/routing/sequencer.ts',
    find: 'inFlightTo === NO_SHARD ? pipelines.inOrderOf(queue) : null',
    replace: 'pipelines.inOrderOf(queue)',
  },
  {
    name: 'new-pop-passes-woken',
    rule: 'a new blocking pop waits for the tries of the woken clients',
    arena: POPS,
    file: 'src/server/gateway/blocking/wait-queues.ts',
    find: "if (turn === 'now' && hasRankUpTo(line.untried, lastRank)) turn = 'soon';",
    replace: '',
  },
  {
    name: 'new-pop-passes-line',
    rule: 'a new blocking pop queues behind the clients that are still in line',
    arena: POPS,
    file: 'src/server/gateway/blocking/wait-queues.ts',
    find: 'line.isEmpty && !hasAddInFlight && ',
    replace: 'line.isEmpty && ',
  },
  {
    name: 'move-passes-line',
    rule: 'a blocking move across shards joins the line first',
    arena: POPS,
    file: 'src/server/gateway/blocking/blocked-command.ts',
    find: 'return this.command.keys.length > 1 && this.isTransaction;',
    replace: 'return false;',
  },
  {
    name: 'reply-before-invalidation',
    rule: "a write's reply waits until its client's invalidations are queued",
    arena: INVALIDATIONS,
    file: 'src/server/api/resp/pubsub/write-invalidations.ts',
    find: 'if (hasRun && write.keys?.size !== 0) {',
    replace: 'if (hasRun && write.keys === null) {',
  },
  {
    name: 'unfinished-write-ignored',
    rule: "a cross-shard write's reply waits for the changes of all its shards",
    arena: INVALIDATIONS,
    file: 'src/server/api/resp/pubsub/write-invalidations.ts',
    find: 'if (prepared.oldestMs <= lastMs) return this.ask(shard);',
    replace: '',
  },
  {
    name: 'missing-changes-ignored',
    rule: "a client drops its cache if its write's changes don't arrive",
    arena: INVALIDATIONS,
    file: 'src/server/api/resp/pubsub/write-invalidations.ts',
    find: 'if (!hasCaughtUp && ',
    replace: 'if (false && ',
  },
];
