/** Parses the command line of the suites `compare`, `targets` and `profile` into options or an error. Pure. */

export interface Options {
  readonly rounds: number;
  /** Approximately how long each row is measured. */
  readonly seconds: number;
  /** How long a server in Node.js is under load before its first row counts. */
  readonly warmSeconds: number;
  readonly keys: number;
  readonly valueBytes: number;
  readonly quick: boolean;
  readonly only: readonly string[];
  /** Measure the rows of the table in docs/reference/benchmarks.md, and write it. */
  readonly docs: boolean;
  readonly list: boolean;
  /** Empty: none is written. */
  readonly jsonFile: string;
  /** quorate.js of the build that is measured; empty: this checkout's. */
  readonly program: string;
}

export type ParsedOptions =
  | { readonly ok: true; readonly options: Options }
  | { readonly ok: false; readonly problem: string };

export const HELP = `npm run bench -- [compare] [options]

Measures Quorate beside the floor, etcd, Redis and memcached, in turn, on this machine, and prints medians, spreads, ratios and CPU.

  --quick           about a minute: fewer rows, 2 rounds, 0.7 s each. Rough: good to see that nothing broke
  --rounds N        rounds, in each of which every system has one turn (default 5)
  --seconds N       how long each row is measured (default 3)
  --warm-seconds N  load on a fresh server in Node.js before its first row, while V8 compiles (default 12)
  --only WORDS      rows by system, load, shape or name, separated by commas: --only map,etcd,writes
                    --only ycsb is YCSB's workloads A to F, on Quorate and on Redis
  --docs            measure the rows of the etcd and Redis table in docs/reference/benchmarks.md, and update it
  --list            print the rows and end
  --json FILE       also write everything that was measured to FILE
  --keys N          keys that are written and read (default 100000)
  --value-bytes N   size of a value (default 128)
  --program FILE    quorate.js to measure, instead of this checkout's build

etcd needs Debian's etcd-server; it and grpc need golang and golang-etcd-server-dev; Redis and most loads need
redis-tools. What is missing is named, and the rest is measured. Exit codes: 0 measured; 1 nothing was; 2 usage.`;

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
const QUICK = { rounds: 2, seconds: 0.7, warmSeconds: 0 };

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

export function parseOptions(words: readonly string[]): ParsedOptions {
  const given: { -readonly [K in keyof Options]?: Options[K] } = {};
  for (let i = 0; i < words.length; i++) {
    const word = words[i] as string;
    if (word in FLAGS) {
      given[FLAGS[word as keyof typeof FLAGS]] = true;
      continue;
    }
    const value = words[++i];
    if (!(word in COUNTS) && !(word in TEXTS) && word !== '--only') {
      return { ok: false, problem: `${word}: no such option` };
    }
    if (value === undefined || value === '' || value.startsWith('--')) {
      return { ok: false, problem: `${word}: expected a value` };
    }
    if (word === '--only') given.only = value.split(',').filter((part) => part !== '');
    else if (word in TEXTS) given[TEXTS[word as keyof typeof TEXTS]] = value;
    else {
      const { name, min, max } = COUNTS[word as keyof typeof COUNTS];
      const number = Number(value);
      const isWhole = name === 'seconds' || Number.isInteger(number);
      if (!(isWhole && number >= min && number <= max)) {
        return { ok: false, problem: `${word}: expected a number from ${min} to ${max}, got "${value}"` };
      }
      given[name] = number;
    }
  }
  const quick = given.quick ?? false;
  if (given.docs === true && (quick || given.only !== undefined))
    return { ok: false, problem: '--docs: measures rows of its own, without --quick and --only' };
  return { ok: true, options: { ...DEFAULT_OPTIONS, ...(quick ? QUICK : null), ...given } };
}
