/** The checks of the growth run that chaos runs don't have. ../unit/growth.test.ts makes each of them fail. */
import type { PlacementRow, ShardInfo } from '../../src/foundation/ports/index.js';
import type { Span } from '../../chaos/report/outages.js';
import { shardsWithSlots } from '../../chaos/slot-ranges.js';
import { firstFew, type Check } from '../../chaos/verdict/check.js';
import { faultsExcusing } from '../../chaos/verdict/excuses.js';
import type { ErrorLine } from '../libraries/queues/experiment/job-queue.js';
import { GROWTH, LAST_NODES, SHARDS_MIN, STAGES, type Kill } from './scenario.js';
import type { SessionWorkload } from './sessions.js';

const REPLICAS = 3;
/** A line in which JavaScript or Python prints an error, as opposed to a warning or a stack frame. */
const ERROR = /Error(: |\(['"])/;
/** redis-py replaces some codes with class names. */
const RETRYABLE = /TRYAGAIN|CLUSTERDOWN|OUTCOMEUNKNOWN/i;
/** The proxy closes a subscriber whose node has died, because it may have missed messages. Celery's worker has one. */
const CLOSED = /ConnectionError: Connection closed by server/;

function check(name: string, holds: string, problems: readonly (string | false)[]): Check {
  return { name, holds, problems: firstFew(problems.filter((problem) => problem !== false)) };
}

export function checkSpread(all: readonly ShardInfo[]): Check {
  const shards = shardsWithSlots(all);
  const votersOf = ({ replicas }: ShardInfo): number[] =>
    replicas.flatMap(({ node, isLearner }) => (isLearner ? [] : node));
  const perNode = (nodes: number[]): number[] =>
    Array.from({ length: LAST_NODES }, (_, i) => nodes.filter((node) => node === i + 1).length);
  const replicas = perNode(shards.flatMap(votersOf));
  const leaders = perNode(shards.map(({ leader }) => leader));
  return check(
    'spread',
    `${shards.length} shards; the nodes have ${replicas.join(', ')} replicas and lead ${leaders.join(', ')}`,
    [
      shards.length < SHARDS_MIN && `the shard count is only ${shards.length}`,
      Math.max(...replicas) - Math.min(...replicas) > 1 && `the nodes have ${replicas.join(', ')} replicas`,
      leaders.includes(0) && `the nodes lead ${leaders.join(', ')} shards`,
      ...shards.map(
        (shard) =>
          votersOf(shard).length !== REPLICAS && `shard ${shard.id} has ${votersOf(shard).length} voters`,
      ),
    ],
  );
}

/** Only the queues whose scripts use undeclared keys may be placed, each under its own prefix. */
export function checkPlacements(
  placements: readonly Pick<PlacementRow, 'database' | 'prefix'>[],
  prefixes: readonly string[],
): Check {
  const found = placements.map(({ database, prefix }) =>
    database === undefined ? prefix : `database ${database}`,
  );
  return check('placements', `the cluster placed ${found.join(' and ')} and nothing else`, [
    ...prefixes.map((prefix) => !found.includes(prefix) && `${prefix} isn't placed`),
    ...found.map((name) => !prefixes.includes(name) && `${name} is placed needlessly`),
  ]);
}

export function checkSessions(
  { peakBytes, reads, problems }: Pick<SessionWorkload, 'peakBytes' | 'reads' | 'problems'>,
  splitBytes: number,
): Check {
  const size = `${(peakBytes / splitBytes).toFixed(1)} times the split size`;
  return check('sessions', `they grew to ${size}, and all ${reads} reads found the last write`, [
    peakBytes < GROWTH * splitBytes && `they grew to only ${size}`,
    ...problems,
  ]);
}

export interface JobRecord {
  readonly library: string;
  readonly added: number;
  readonly acknowledged: number;
  readonly ran: ReadonlySet<number>;
  readonly repeated: ReadonlySet<number>;
  readonly failed: ReadonlySet<number>;
  readonly errorLines: readonly ErrorLine[];
  readonly restarts: number;
}

/** `leftovers` are the keys that still list waiting, running or failed jobs. `downtimes` are the times from each kill until the node was ready again. */
export function checkJobs(
  record: JobRecord,
  leftovers: readonly string[],
  downtimes: readonly Span[],
): Check {
  const { library, added, acknowledged, ran, repeated, failed, errorLines, restarts } = record;
  const isAllowed = ({ text, atMs, isFromProducer }: ErrorLine): boolean =>
    (RETRYABLE.test(text) || (CLOSED.test(text) && !isFromProducer)) &&
    faultsExcusing(downtimes, { fromMs: atMs, untilMs: atMs }).length > 0;
  return check(
    library,
    `all ${added} jobs ran, ${repeated.size} more than once, and none failed; ${restarts} client restarts`,
    [
      acknowledged < added && `${added - acknowledged} jobs were never acknowledged`,
      ran.size < added && `${added - ran.size} jobs never ran`,
      failed.size > 0 && `${failed.size} jobs failed`,
      ...leftovers.map((key) => `${key} still has jobs`),
      // A producer retries after any error, which an application wouldn't.
      ...new Set(
        errorLines.filter((line) => ERROR.test(line.text) && !isAllowed(line)).map(({ text }) => text),
      ),
    ],
  );
}

export function checkKills(kills: readonly Kill[]): Check {
  const count = (role: string): number =>
    kills.filter(({ roles }) => roles.some((each) => each.startsWith(role))).length;
  const counts = ['queue', 'migration', 'coordinator', 'client node'].map(
    (role) => [role, count(role)] as const,
  );
  return check(
    'kills',
    `${kills.length} nodes were killed (${counts.map((pair) => pair.join(': ')).join(', ')})`,
    [
      kills.length < STAGES.length && `only ${kills.length} nodes were killed`,
      ...counts.map(([role, times]) => times === 0 && `no kill hit a ${role}`),
    ],
  );
}

/** Takes each workload's count of completed requests or jobs at the end of each stage. */
export function checkProgress(stages: readonly Readonly<Record<string, number>>[]): Check {
  return check(
    'progress',
    `every workload made progress in each of the ${stages.length} stages`,
    stages.flatMap((counts, i) =>
      Object.entries(counts).map(
        ([name, count]) =>
          count <= (stages[i - 1]?.[name] ?? 0) && `${name} made no progress in stage ${i + 1}`,
      ),
    ),
  );
}
