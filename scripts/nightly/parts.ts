/**
 * The parts of `.ci/nightly` (docs/internals/testing.md#the-nightly-run). Commands run in `sh`, with the functions of
 * .ci/tools.sh, and with the run's seed in `$seed`. A run reads this file from the commit that it tests.
 */

/** A command, or two commands that need one core each and run at the same time. */
export type Step = string | readonly [string, string];

/** The steps of each part, by the part's name. */
export type Parts = Readonly<Record<string, readonly Step[]>>;

export interface Schedule {
  readonly everyRun: Parts;
  /** The long runs. Each default run takes the next turn, and `--all` takes all of them. */
  readonly turns: readonly Parts[];
  /** The parts that run only if they are named. */
  readonly byName: Parts;
}

const VITEST = 'node node_modules/vitest/vitest.mjs run';

/** test/support/runner/test-parts.ts assigns the files to the parts. */
const usualTests = (part: string): string => `QUORATE_TEST_PART=${part} ${VITEST}`;
const longTests = (part: string): string => `QUORATE_TEST_LENGTH=long ${usualTests(part)}`;

/** A simulated system lacks some of Linux's features, so the tests that need them are skipped. */
const simulate = (platform: string): string =>
  `QUORATE_SIMULATED_PLATFORM=${platform} NODE_OPTIONS="--require \\"$PWD/test/support/platforms/preload.cjs\\"" ` +
  `QUORATE_TEST_SKIPS=allow QUORATE_TEST_LENGTH=short ${VITEST} --project io --project integration`;

const fuzzLua = (minutes: number): Step => [
  `npm run fuzz -- lua --seed $seed --mode differential --minutes ${minutes}`,
  `npm run fuzz -- lua --seed $seed --mode hostile --minutes ${minutes}`,
];

const EVERY_RUN: Parts = {
  'tests-unit': [usualTests('unit')],
  'tests-sim': [usualTests('sim')],
  'tests-random-runs': [usualTests('random-runs')],
  'tests-migrations': [longTests('slot-migrations')],
  'tests-transactions': [longTests('transactions')],
  'tests-processes': [longTests('processes')],
  'tests-libraries': [longTests('libraries')],
  'tests-backlogs': [longTests('backlogs')],
  'tests-browser': [longTests('browser')],
  'tests-deployment': [longTests('deployment')],
  'tests-packaging': [longTests('packaging'), 'npm run release'],
  install: ['npm run e2e -- install'],
  platforms: [simulate('darwin'), simulate('win32')],
  'mutants-1': ['npm run sim -- mutants --part 1/2'],
  'mutants-2': ['npm run sim -- mutants --part 2/2'],
  sim: [
    [
      'npm run sim -- --seed $seed --minutes 7',
      'npm run sim -- --seed $seed --slot-migrations aimed --minutes 7',
    ],
    [
      'npm run sim -- --seed $seed --transactions any --minutes 5',
      'npm run sim -- --seed $seed --transactions moving --minutes 5',
    ],
    [
      'npm run sim -- proxy --seed $seed --minutes 3',
      'npm run sim -- proxy --seed $((seed + 100000)) --minutes 3',
    ],
    [
      'npm run sim -- --seed $seed --encryption --ordered --minutes 4',
      'npm run sim -- --seed $seed --transactions batches --minutes 3',
    ],
  ],
  differential: [
    [
      'npm run fuzz -- differential --seed $seed --shards 1 --minutes 3',
      'npm run fuzz -- differential --seed $seed --shards 8 --minutes 3',
    ],
    [
      'npm run fuzz -- differential --seed $seed --shards 8 --minutes 3 --auto-place',
      'npm run fuzz -- differential --seed $seed --shards 4 --minutes 3 --compress-all',
    ],
  ],
  lua: [fuzzLua(5)],
  failover: ['npm run e2e -- failover'],
  upgrade: ['npm run e2e -- upgrade'],
  'chaos-coordination': [
    'npm run chaos -- --seed $seed --minutes 6 --report data/chaos-coordination --workload register,counter,lock,semaphore,election,rate-limit,cluster-client,balance',
  ],
  containers: ['install_container_tools; npm run e2e -- containers'],
  'power-cuts': ['install_power_cut_tools; npm run e2e -- power-cuts --seed $seed'],
  'scale-out': ['npm run bench -- scale-out --only simulator'],
  'memory-limit': ['npm run e2e -- memory-limit'],
  growth: ['npm run growth -- --seed $seed'],
};

/** Keep the turns about equally long, so that every default run meets the timing goal. */
const TURNS: readonly Parts[] = [
  {
    'chaos-feed': ['npm run chaos -- long --seed $((seed + 2)) --run feed'],
    'long-unit': [longTests('unit')],
  },
  {
    'chaos-migrations': [
      'npm run chaos -- --seed $seed --minutes 10 --report data/chaos-migrations --faults split,merge,move-slots,kill,partition,coordinator --workload register,counter,transaction,cas,set,ttl,steady,large,queue,proxy,bank,append,backup',
    ],
    coverage: ['npm run check -- coverage'],
  },
  {
    'chaos-tier': ['npm run chaos -- long --seed $seed --run tier'],
    'long-lua': [fuzzLua(20)],
  },
  {
    'chaos-transactions': [
      'npm run chaos -- --seed $seed --minutes 10 --report data/chaos-transactions --workload register,bank,append,backup',
    ],
    'queues-python': ['npm run e2e -- queues --library celery,rq --system quorate --jobs 10000'],
    'queues-partition': ['npm run e2e -- queues --fault partition --jobs 20000 --faults 4'],
  },
  {
    'chaos-secure': ['npm run chaos -- long --seed $((seed + 1)) --run secure'],
    'bench-programs': [
      'npm run bench -- guard --base $GUARD_BASE --programs single,processes,cluster --rounds 11 --seconds 2',
    ],
  },
  {
    'long-random-runs': [longTests('random-runs')],
    'differential-large': ['npm run fuzz -- differential-large'],
    'queues-bull': ['npm run e2e -- queues --library bullmq,bull --system quorate'],
  },
  {
    'chaos-bugs': ['npm run chaos -- bugs'],
    'chaos-extra-bugs': ['npm run chaos -- bugs --extra'],
    'queues-others': ['npm run e2e -- queues --library bee-queue,sidekiq --system quorate'],
  },
  {
    'long-sim': [longTests('sim')],
    'bench-guard': [
      'npm run bench -- guard --base $GUARD_BASE --only spread,evicting,writes,reads,sdk.ycsb-b.64x1,sizes',
    ],
    'bench-fill': ['npm run bench -- fill --only counts'],
    'bench-split': ['npm run bench -- split'],
    'bench-requests': [
      'npm run bench -- transactions',
      'npm run bench -- large',
      'npm run bench -- scripts --only long',
    ],
  },
  {
    memory: ['npm run e2e -- memory --seed $seed --memory-mib 256 --eviction none'],
    'memory-evicting': ['npm run e2e -- memory --seed $seed --memory-mib 256 --eviction lru'],
  },
  {
    'chaos-evict': ['npm run chaos -- long --seed $((seed + 3)) --run evict'],
    'memory-without-disk': [
      'npm run e2e -- memory --seed $seed --memory-mib 256 --times 10 --eviction lfu --storage memory',
    ],
  },
  { 'chaos-values': ['npm run chaos -- long --seed $((seed + 4)) --run values'] },
];

/** After a fix, this shows in the run's table that the new commit passes CI. CI has its own, fixed seed. */
const BY_NAME: Parts = { ci: ['unset QUORATE_TEST_SEED; .ci/run'] };

export const SCHEDULE: Schedule = { everyRun: EVERY_RUN, turns: TURNS, byName: BY_NAME };

/** Returns the parts of a default run that takes this turn, counted from 1, or every part if the turn is null. */
export function partsOf({ everyRun, turns }: Schedule, turn: number | null): Parts {
  const taken = turn === null ? turns : turns.slice(turn - 1, turn);
  return Object.fromEntries([everyRun, ...taken].flatMap((parts) => Object.entries(parts)));
}
