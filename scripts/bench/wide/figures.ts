/** The `wide` suite's tables in the docs. Each figure is a row's share of Redis' rate. Pure. */
import { table } from '../../docs/table.js';
import type { Figures } from '../results/targets.js';
import { INTERFACES, type Interface } from './case.js';
import type { RowResult } from './measure.js';
import { geometricMean, shareOf, SLOW_SHARE } from './table.js';

const NAMES: Readonly<Record<Interface, string>> = {
  resp: 'Redis port',
  proxy: 'Proxy',
  sdk: 'SDK',
  grpc: 'Unary gRPC',
  http: 'HTTP',
  adapter: 'Adapters',
  cli: 'Import and export',
};

/** The work that most applications do. */
const COMMON_WORK = [
  'GET, 100 B',
  'GET, 200,000 B',
  'SET, 100 B',
  'SET, 200,000 B',
  'GET alone, 100 B',
  'MGET, 10 keys',
  'MSET, 10 keys',
  'HGETALL, 20 fields',
  'EVAL counter',
  'get object, 20,000 B',
  'get tagged, 20,000 B',
  'getOrLoad miss, 20,000 B',
  'lock',
  'rateLimit',
];
const SHARD_COUNTS = [1, 4];

export function wideFigures(shards: number, results: readonly RowResult[]): Figures {
  return Object.fromEntries(results.map((result) => [`${shards} ${result.name}`, shareOf(result)]));
}

/** The rows' work and shares, with the slowest first. */
function rowsOf(figures: Figures, shards: number, via: Interface): [work: string, share: number][] {
  const prefix = `${shards} ${via} `;
  return Object.entries(figures)
    .filter(([name]) => name.startsWith(prefix))
    .map(([name, share]): [string, number] => [name.slice(prefix.length), share])
    .sort(([, a], [, b]) => a - b);
}

function meanOf(figures: Figures, shards: number, via: Interface): string {
  return geometricMean(rowsOf(figures, shards, via).map(([, share]) => share)).toFixed(2);
}

export function wideTables(figures: Figures): string {
  const byInterface = INTERFACES.map((via) => {
    const rows = rowsOf(figures, 1, via);
    const [work = '', share = NaN] = rows[0] ?? [];
    return [
      NAMES[via],
      ...SHARD_COUNTS.map((shards) => meanOf(figures, shards, via)),
      `${rows.filter(([, each]) => each < SLOW_SHARE).length} of ${rows.length}`,
      `${work}: ${share.toFixed(2)}`,
    ];
  });
  const columns = (['resp', 'sdk'] as const).flatMap((via) =>
    SHARD_COUNTS.map((shards) => ({ via, shards })),
  );
  const byWork = COMMON_WORK.map((work) => [
    work,
    ...columns.map(({ via, shards }) => figures[`${shards} ${via} ${work}`]?.toFixed(2) ?? ''),
  ]);
  const heads = columns.map(
    ({ via, shards }) => `${NAMES[via]}, ${shards === 1 ? '1 shard' : `${shards} shards`}`,
  );
  return [
    table(
      [
        'Ratio to Redis',
        'Geometric mean, 1 shard',
        '4 shards',
        `Rows under ${SLOW_SHARE}, 1 shard`,
        'Slowest row, 1 shard',
      ],
      byInterface,
    ),
    table(['Ratio to Redis', ...heads], byWork),
  ].join('\n');
}

export function wideSummary(figures: Figures): string {
  const means = (via: Interface): string[] => SHARD_COUNTS.map((shards) => meanOf(figures, shards, via));
  const [[port, portOfFour], [sdk, sdkOfFour]] = [means('resp'), means('sdk')];
  return `On average, one node with one shard has ${port} of Redis' rate through its Redis port, and ${sdk}
through the SDK. With four shards, it has ${portOfFour} and ${sdkOfFour}.`;
}
