/** Parses the command line of `npm run chaos`, and formats the command that repeats a run. */
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { BUGS, PLANTED_BUGS, type BugName } from './bugs/planted-bugs.js';
import { ATOMIC_WORKLOADS, DEFAULT_WORKLOADS, WORKLOADS, type WorkloadName } from './clients/workloads.js';
import { FAULTS, type FaultName } from './faults.js';
import { whyNoPacketLoss } from './cluster/packet-loss.js';
import { READS_MODES, type ChaosOptions } from './evidence.js';
import { VERDICT_EXIT_HELP } from './verdict/verdict.js';

export const HELP = `npm run chaos -- [options]
  --nodes N        number of nodes in the cluster (default 5)
  --shards N       initial number of shards (default: 4 for each CPU core, and at most 16)
  --minutes N      how long to inject faults (default 5)
  --seed N         random seed (default: random, and printed); timing still varies between runs
  --faults LIST    ${FAULTS.join(',')} (default: all; loss requires root and nft), or none
  --workload LIST  ${WORKLOADS.join(',')}
                   (default: those before feed, which needs a patched build)
  --reads MODE     the cluster setting reads: ${READS_MODES.join(' or ')} (default: lease if the seed is odd)
  --evict          limit memory so that nodes evict keys (uses a patched build that records evictions)
  --tier           keep only a few keys in memory and the rest in the cold tier; can't be used with --evict
  --secure         use TLS, require clients to log in, and turn on encryption at rest and rotate its keys
  --values         add clients to the workload large that use values of 100 bytes to 8 MiB through every
                   interface, and compare every byte; needs the workload proxy too
  --break BUG      plant this bug in the nodes, to verify that the run detects it: ${BUGS.join(',')}
                   (--faults, --workload, --reads and --evict then default to values that expose the bug)
  --report DIR     directory for the summary, timeline, history and logs (default data/chaos)
  --help
${VERDICT_EXIT_HELP}`;

/**
 * The initial number of shards. Each gets ten writes per second from `pulse`, which never slows down, so too many
 * shards saturate a small machine, and its overload is then reported as an outage.
 */
export const DEFAULT_SHARDS = Math.min(16, 4 * availableParallelism());
/** Selects a run without faults, as a baseline for the machine. */
export const NONE = 'none';

/** Invalid options. The message names the option and lists the valid choices. */
export class UsageError extends Error {
  override readonly name = 'UsageError';
}

export interface CommandLine {
  readonly options: Omit<ChaosOptions, 'note'>;
  readonly directory: string;
}

/** Returns null if help was requested. */
export function readCommandLine(args: readonly string[], drawSeed: () => number): CommandLine | null {
  const { values } = parse(args);
  if (values.help) return null;
  const bug = values.break === undefined ? null : nameOf<BugName>(values.break, BUGS, 'break');
  const whyNoLoss = whyNoPacketLoss();
  const possible = FAULTS.filter((name) => name !== 'loss' || whyNoLoss === null);
  const usual = bug === null ? { faults: possible, workloads: DEFAULT_WORKLOADS } : PLANTED_BUGS[bug];
  const evicts = values.evict || (bug !== null && PLANTED_BUGS[bug].evicts === true);
  if (evicts && values.tier)
    throw new UsageError('--tier cannot be used with --evict, because no key would be evicted');
  // The `queue` workload is excluded with a cold tier, because a long list never moves to that tier.
  const possibleWorkloads = WORKLOADS.filter(
    (name) => !(evicts && ATOMIC_WORKLOADS.includes(name)) && !(values.tier && name === 'queue'),
  );
  const usualWorkloads = usual.workloads.filter((name) => possibleWorkloads.includes(name));
  const workloads = listOf<WorkloadName>(values.workload, possibleWorkloads, 'workload', usualWorkloads);
  if (bug !== null && workloads.includes('feed'))
    throw new UsageError('--break cannot be used with the workload "feed", which needs its own build');
  if (values.secure && workloads.includes('cluster-client'))
    throw new UsageError('--secure cannot be used with the workload "cluster-client"');
  if (values.values && !(workloads.includes('large') && workloads.includes('proxy')))
    throw new UsageError('--values needs the workloads "large" and "proxy"');
  const faults =
    values.faults === NONE ? [] : listOf<FaultName>(values.faults, FAULTS, 'faults', usual.faults);
  if (faults.includes('loss') && whyNoLoss !== null) throw new UsageError(`--faults loss: ${whyNoLoss}`);
  return {
    options: {
      nodes: parseInteger(values.nodes, 3, 9, 'nodes'),
      ...(values.shards === undefined ? {} : { shards: parseInteger(values.shards, 2, 64, 'shards') }),
      seconds: 60 * numberOf(values.minutes, 0.1, 600, 'minutes'),
      seed: values.seed === undefined ? drawSeed() : parseInteger(values.seed, 0, 2 ** 32 - 1, 'seed'),
      faults,
      workloads,
      evicts,
      bug,
      ...(values.reads === undefined ? {} : { reads: nameOf(values.reads, READS_MODES, 'reads') }),
      ...(values.tier ? { hasTier: true } : {}),
      ...(values.values ? { comparesValues: true } : {}),
      ...(values.secure ? { isSecure: true } : {}),
    },
    directory: path.resolve(values.report),
  };
}

function parse(args: readonly string[]) {
  try {
    return parseArgs({
      args: [...args],
      options: {
        nodes: { type: 'string', default: '5' },
        shards: { type: 'string' },
        minutes: { type: 'string', default: '5' },
        seed: { type: 'string' },
        faults: { type: 'string' },
        workload: { type: 'string' },
        reads: { type: 'string' },
        evict: { type: 'boolean', default: false },
        tier: { type: 'boolean', default: false },
        secure: { type: 'boolean', default: false },
        values: { type: 'boolean', default: false },
        break: { type: 'string' },
        report: { type: 'string', default: 'data/chaos' },
        help: { type: 'boolean', default: false },
      },
    });
  } catch (error) {
    throw new UsageError(error instanceof Error ? error.message : String(error));
  }
}

export function repeatLine(options: CommandLine['options'], command = 'npm run chaos --'): string {
  const { nodes, shards = DEFAULT_SHARDS, seconds, seed, faults, workloads, evicts, bug } = options;
  return (
    `${command} --nodes ${nodes} --shards ${shards} --minutes ${seconds / 60} --seed ${seed} ` +
    `--faults ${faults.join(',') || NONE} --workload ${workloads.join(',')}` +
    (options.reads === undefined ? '' : ` --reads ${options.reads}`) +
    (evicts ? ' --evict' : '') +
    (options.hasTier === true ? ' --tier' : '') +
    (options.isSecure === true ? ' --secure' : '') +
    (options.comparesValues === true ? ' --values' : '') +
    (bug === null ? '' : ` --break ${bug}`)
  );
}

export function listOf<T extends string>(
  text: string | undefined,
  known: readonly T[],
  flag: string,
  usual: readonly T[],
): readonly T[] {
  if (text === undefined) return usual;
  return [...new Set(text.split(','))].map((word) => nameOf(word, known, flag));
}

function nameOf<T extends string>(word: string, known: readonly T[], flag: string): T {
  const name = known.find((candidate) => candidate === word);
  if (name !== undefined) return name;
  throw new UsageError(`--${flag}: unknown value "${word}"; valid values are ${known.join(', ')}`);
}

export function numberOf(text: string, min: number, max: number, flag: string): number {
  const value = Number(text);
  if (text.trim() === '' || !(value >= min && value <= max))
    throw new UsageError(`--${flag}: expected a number from ${min} to ${max}, not "${text}"`);
  return value;
}

export function parseInteger(text: string, min: number, max: number, flag: string): number {
  const value = numberOf(text, min, max, flag);
  if (!Number.isInteger(value)) throw new UsageError(`--${flag}: expected a whole number, not "${text}"`);
  return value;
}
