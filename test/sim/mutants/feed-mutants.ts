/** Mutants that each break one change feed rule. The feed readers in every run must detect them. */
import type { ArenaOptions, Mutant } from './mutant.js';

const SNAPSHOTS: ArenaOptions = {
  kind: 'node',
  faults: ['long_crash', 'partition', 'crash'],
  swarm: { nodes: 3, checkpointEntries: 16, checkpointBytes: 4096 },
};

export const FEED_MUTANTS: readonly Mutant[] = [
  {
    name: 'feed-overrun-not-told',
    rule: 'a reader is notified if its next event is no longer available',
    arena: SNAPSHOTS,
    file: 'src/shard/kv/feed/feed.ts',
    find: 'from.index < window.baseIndex || from.version < this.baseVersion)',
    replace: 'from.version < this.baseVersion - 5)',
  },
  {
    name: 'feed-goes-on-over-snapshot',
    rule: 'events from before a snapshot are not reported as events after it',
    arena: SNAPSHOTS,
    file: 'src/shard/kv/feed/feed.ts',
    find: '    this.window.clear(index);\n    this.termFrom.length',
    replace: '    this.termFrom.length',
  },
  {
    name: 'feed-calls-nobody',
    rule: 'a reader at the end of the feed is woken when there are new events',
    arena: { kind: 'node', faults: ['transfer', 'crash'] },
    file: 'src/replication/group/entry-applier.ts',
    find: '      this.deps.onProgress();\n',
    replace: '',
  },
];
