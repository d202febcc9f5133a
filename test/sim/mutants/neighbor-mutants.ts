/** Mutants that each remove one condition of reads at a neighbor (docs/design/reads.md#neighbors). */
import type { LOCAL_READ_SCENARIOS } from '../local-reads/scenarios.js';
import type { ArenaOptions, Mutant } from './mutant.js';

const arenaOf = (scenario: keyof typeof LOCAL_READ_SCENARIOS): ArenaOptions => ({
  kind: 'localReads',
  scenario,
});

const FORWARDER = 'src/server/gateway/forwarding/shard-forwarder.ts';
const LOCAL_READS = 'src/server/gateway/routing/local-reads.ts';
const NEIGHBORS = 'src/server/gateway/routing/neighbors.ts';
const SERVER = 'src/server/gateway/forwarding/forward-server.ts';

export const NEIGHBOR_MUTANTS: readonly Mutant[] = [
  {
    name: 'write-passes-neighbor-read',
    rule: 'a recall includes the reads at a neighbor',
    arena: arenaOf('lateAtNeighbor'),
    file: LOCAL_READS,
    find: '!== 0) this.withdrawFromNeighbor(queue, shard);',
    replace: '< 0) this.withdrawFromNeighbor(queue, shard);',
  },
  {
    name: 'recalled-response-used',
    rule: "a neighbor's response to a recalled read is dropped",
    arena: arenaOf('lateAtNeighbor'),
    file: LOCAL_READS,
    find: '      table.renewHandle(pendingIndex);\n',
    replace: '',
  },
  {
    name: 'recalled-reads-reordered',
    rule: 'reads that are recalled from a neighbor keep their order',
    arena: arenaOf('neighborsUnderFaults'),
    file: LOCAL_READS,
    find: 'of reads.reverse())',
    replace: 'of reads)',
  },
  {
    name: 'one-neighbor-read-recalled',
    rule: "a read that a neighbor rejects is recalled together with its connection's other reads",
    arena: arenaOf('withdrawnAtNeighbor'),
    file: 'src/server/gateway/routing/dispatcher.ts',
    find: "reason !== 'STALE_MAP' && table.isAtNeighbor(",
    replace: "reason === 'UNAVAILABLE' && table.isAtNeighbor(",
  },
  {
    name: 'overtaken-read-repeated',
    rule: "a read whose long result was overtaken doesn't run again",
    arena: arenaOf('longResultAtNeighbor'),
    file: LOCAL_READS,
    find: 'table.isOvertaken(pendingIndex)',
    replace: 'false',
  },
  {
    name: 'lost-long-result-fails',
    rule: 'a read whose long result was lost runs again, unless it was overtaken',
    arena: arenaOf('longResultAtNeighbor'),
    file: LOCAL_READS,
    find: 'table.isOvertaken(pendingIndex)',
    replace: 'table.has(pendingIndex, Mark.fetching)',
  },
  {
    name: 'reads-at-two-followers',
    rule: "a connection's reads on a shard are at one follower",
    arena: arenaOf('changedNeighbor'),
    file: LOCAL_READS,
    find: '  if (queue.localOf(shard) > 0) return false;\n',
    replace: '',
  },
  {
    name: 'silent-neighbor-awaited',
    rule: "reads go to the leader if their neighbor doesn't respond",
    arena: arenaOf('pausedNeighbor'),
    file: FORWARDER,
    find: 'batch.sentAtMs < lateBeforeMs',
    replace: 'false',
  },
  {
    name: 'silent-neighbor-chosen',
    rule: 'a silent neighbor gets no reads for a while',
    arena: arenaOf('slowNeighbor'),
    file: NEIGHBORS,
    find: 'monoMs() + SILENT_MS',
    replace: 'monoMs()',
  },
  {
    name: 'lagging-neighbor-reads',
    rule: "a follower that is behind refuses its neighbors' reads",
    arena: arenaOf('laggingNeighbor'),
    file: SERVER,
    find: '!servesReads(replica, this.deps.relays)',
    replace: 'false',
  },
  {
    name: 'refusing-neighbor-chosen',
    rule: 'a neighbor that refuses reads is skipped for a while',
    arena: arenaOf('laggingNeighbor'),
    file: LOCAL_READS,
    find: "reason !== 'NOT_LEADER'",
    replace: 'false',
  },
  {
    name: 'own-pause-blames-neighbor',
    rule: "a node's own pause doesn't make its neighbor silent",
    arena: arenaOf('pausedBesideNeighbor'),
    file: FORWARDER,
    find: 'this.sweptAtMs - NEIGHBOR_WAIT_MS_MAX',
    replace: 'nowMs - NEIGHBOR_WAIT_MS_MAX',
  },
  {
    name: 'stopping-neighbor-reads',
    rule: "a node that is shutting down refuses its neighbors' reads",
    arena: arenaOf('stoppingNeighbor'),
    file: SERVER,
    find: ' || this.deps.isShuttingDown()',
    replace: '',
  },
];
