/** Parses the command line of the suites `compare`, `targets` and `profile` into options or an error. Pure. */

export interface Options {
  readonly rounds: number;
  /** Approximately how long each row is measured. */
  readonly seconds: number;
  /** How long a Node.js server is warmed up before its first row is measured. */
  readonly warmSeconds: number;
  readonly keys: number;
  readonly valueBytes: number;
  readonly quick: boolean;
  readonly only: readonly string[];
  /** Measure the rows for the table in docs/reference/benchmarks.md, and update the table. */
  readonly docs: boolean;
  readonly list: boolean;
  /** The file for the raw results, or empty to write no file. */
  readonly jsonFile: string;
  /** The path of the quorate.js to measure, or empty for this checkout's build. */
  readonly program: string;
}

export type ParsedOptions =
  | { readonly ok: true; readonly options: Options }
  | { readonly ok: false; readonly problem: string };

export const HELP = `npm run bench -- [compare] [options]

Compares Quorate with the floor, etcd, Redis and memcached on this machine, one system at a time. Prints medians,
ranges, ratios and CPU time.

  --quick           a rough smoke test in about a minute: fewer rows, and 2 rounds of 0.7 s per row
  --rounds N        number of rounds; every system runs once per round (default 5)
  --seconds N       how long each row is measured (default 3)
  --warm-seconds N  warm-up for a new Node.js server before its first row, while V8 compiles (default 12)
  --only WORDS      select rows by system, load, shape or name, separated by commas: --only map,etcd,writes
                    --only ycsb runs YCSB's workloads A to F on Quorate and Redis
  --docs            measure the rows of the etcd and Redis table in docs/reference/benchmarks.md, and update it
  --list            list the rows and exit
  --json FILE       also write every sample to FILE
  --keys N          number of keys to write and read (default 100000)
  --value-bytes N   size of each value (default 128)
  --program FILE    the quorate.js to measure, instead of this checkout's build

Required Debian packages: etcd-server for the etcd rows, golang and golang-etcd-server-dev for the etcd and grpc rows,
and redis-tools for Redis and most loads. If a package is missing, its rows are reported and skipped.

Exit codes: 0 success; 1 nothing was measured; 2 usage error.`;

export const DEFAULT_OPTIONS: Options = {
  rounds: 5,
  seconds: 3,
  warmSeconds: 12,
  keys: 100_000,
  valueBytes: 128,
  quick: false,
  only: [],
  docs: false,
  list: false,
  jsonFile: '',
  program: '',
};
export const QUICK = { rounds: 2, seconds: 0.7, warmSeconds: 0 };

const COUNTS = {
  '--rounds': { name: 'rounds', min: 1, max: 100 },
  '--seconds': { name: 'seconds', min: 0.1, max: 600 },
  '--warm-seconds': { name: 'warmSeconds', min: 0, max: 600 },
  '--keys': { name: 'keys', min: 100, max: 10_000_000 },
  '--value-bytes': { name: 'valueBytes', min: 1, max: 1_000_000 },
} as const;

const FLAGS = {
  '--quick': 'quick',
  '--docs': 'docs',
  '--list': 'list',
} as const;
const TEXTS = { '--json': 'jsonFile', '--program': 'program' } as const;

export function parseOptions(args: readonly string[]): ParsedOptions {
  const given: { -readonly [K in keyof Options]?: Options[K] } = {};
  for (let i = 0; i < args.length; i++) {
    const arg = args[i] as string;
    if (arg in FLAGS) {
      given[FLAGS[arg as keyof typeof FLAGS]] = true;
      continue;
    }
    const value = args[++i];
    if (!(arg in COUNTS) && !(arg in TEXTS) && arg !== '--only') {
      return { ok: false, problem: `${arg}: no such option` };
    }
    if (value === undefined || value === '' || value.startsWith('--')) {
      return { ok: false, problem: `${arg}: expected a value` };
    }
    if (arg === '--only') given.only = value.split(',').filter((part) => part !== '');
    else if (arg in TEXTS) given[TEXTS[arg as keyof typeof TEXTS]] = value;
    else {
      const { name, min, max } = COUNTS[arg as keyof typeof COUNTS];
      const number = Number(value);
      const isWhole = name === 'seconds' || Number.isInteger(number);
      if (!(isWhole && number >= min && number <= max)) {
        return { ok: false, problem: `${arg}: expected a number from ${min} to ${max}, got "${value}"` };
      }
      given[name] = number;
    }
  }
  const quick = given.quick ?? false;
  if (given.docs === true && (quick || given.only !== undefined))
    return {
      ok: false,
      problem: '--docs selects its own rows, so it cannot be combined with --quick or --only',
    };
  return { ok: true, options: { ...DEFAULT_OPTIONS, ...(quick ? QUICK : null), ...given } };
}
