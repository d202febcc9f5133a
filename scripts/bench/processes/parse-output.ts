/** Parses load generator output. Pure. Unrecognized output causes an error, never a zero. */

export interface Rate {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly errors: number;
}

/**
 * Parses the --csv output of redis-benchmark 7.0: a header line and one row per test. With --cluster, lines about the
 * nodes come first.
 */
export function parseRedisBenchmark(output: string, test: 'SET' | 'GET'): Rate {
  const lines = output.split('\n').map((line) => line.trim());
  const header = lines.find((line) => line.startsWith('"test"'));
  const row = lines.find((line) => line.startsWith(`"${test}"`));
  if (header === undefined || row === undefined) {
    throw new Error(`redis-benchmark printed no row for ${test}: ${tail(output)}`);
  }
  const names = cells(header);
  const values = cells(row);
  const figure = (name: string): number => {
    const value = Number(values[names.indexOf(name)]);
    if (!names.includes(name) || !Number.isFinite(value)) {
      throw new Error(`redis-benchmark printed no ${name}: ${row}`);
    }
    return value;
  };
  const perSecond = figure('rps');
  if (perSecond <= 0) throw new Error(`redis-benchmark printed the rate ${perSecond}: ${row}`);
  return { perSecond, p50Ms: figure('p50_latency_ms'), p99Ms: figure('p99_latency_ms'), errors: 0 };
}

/** Parses etcdload's output, which is one line of JSON. */
export function parseEtcdLoad(output: string): Rate {
  const line = output.split('\n').find((text) => text.startsWith('{'));
  if (line === undefined) throw new Error(`etcdload printed no result: ${tail(output)}`);
  const {
    ops_per_s: perSecond,
    p50_ms: p50Ms,
    p99_ms: p99Ms,
    errors,
  } = JSON.parse(line) as Record<string, unknown>;
  for (const value of [perSecond, p50Ms, p99Ms, errors]) {
    if (typeof value !== 'number' || !Number.isFinite(value)) throw new Error(`etcdload printed ${line}`);
  }
  return { perSecond, p50Ms, p99Ms, errors } as Rate;
}

/** Parses the failover test's output. For each kill, returns the milliseconds until all shards were writable again. */
export function parseFailover(output: string): number[] {
  const found = [...output.matchAll(/node \d+ killed: every shard writable again after (\d+) ms/g)];
  if (found.length === 0) throw new Error(`no kill was measured: ${tail(output)}`);
  return found.map((match) => Number(match[1]));
}

/**
 * Parses a /proc/<pid>/stat line. Returns the CPU seconds (user and system) of the process and of its exited children.
 */
export function parseProcStat(line: string): { readonly own: number; readonly endedChildren: number } {
  // The name in parentheses may itself contain spaces and parentheses, so the fields start after the last one.
  const fields = line.slice(line.lastIndexOf(')') + 2).split(' ');
  const at = (index: number): number => {
    const value = Number(fields[index]);
    if (!Number.isFinite(value)) throw new Error(`no process times in: ${line}`);
    return value / CLOCK_TICKS_PER_SECOND;
  };
  return { own: at(11) + at(12), endedChildren: at(13) + at(14) };
}

/** USER_HZ, which is 100 on all common Linux platforms. */
const CLOCK_TICKS_PER_SECOND = 100;

function cells(line: string): string[] {
  return line.split(',').map((cell) => cell.replaceAll('"', ''));
}

function tail(text: string): string {
  return text.trim().slice(-300) || '(nothing printed)';
}
