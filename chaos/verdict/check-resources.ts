/**
 * Memory and file handles of the server processes, as `/proc` told them each second. Memory: the bound that `memory.max`
 * promises (docs/decisions/0011-budgets.md). Handles: less than what a process may open by default, 1,024; and once all
 * clients are gone, hardly more connections than before they came, since what leaks a little leaks for ever.
 */
import { firstFew, type Check } from './check.js';

const MIB = 1024 * 1024;
const HANDLES_MAX = 1_000;
/** Connections that nodes and administrators may have opened among themselves since. */
const SOCKETS_MORE_MAX = 32;

export interface Usage {
  readonly node: number;
  readonly atMs: number;
  readonly residentBytes: number;
  readonly handles: number;
}

export function residentBytesMax(memoryMaxBytes: number): number {
  return memoryMaxBytes * 1.15 + 256 * MIB;
}

export function checkMemory(usage: readonly Usage[], memoryMaxBytes: number): Check {
  const boundBytes = residentBytesMax(memoryMaxBytes);
  const { worst, problems } = judge(
    usage,
    ({ residentBytes }) => residentBytes,
    boundBytes,
    (bytes) => `${Math.round(bytes / MIB)} MiB`,
  );
  return { name: 'memory', holds: `no node took more than ${worst}`, problems };
}

/** `sockets`: of each node before the first client came, and after the last one left. */
export function checkHandles(
  usage: readonly Usage[],
  sockets: readonly { readonly node: number; readonly before: number; readonly after: number }[],
): Check {
  const { worst, problems } = judge(
    usage,
    ({ handles }) => handles,
    HANDLES_MAX,
    (count) => `${count} open files`,
  );
  for (const { node, before, after } of sockets)
    if (after > before + SOCKETS_MORE_MAX)
      problems.push(`node ${node} has ${after} connections without clients; it began with ${before}`);
  return {
    name: 'handles',
    holds: `no node had more than ${worst}, and connections went with their clients`,
    problems,
  };
}

/** The worst sample of each node, where it is above the bound. No sample at all is a problem, too. */
function judge(
  usage: readonly Usage[],
  figureOf: (usage: Usage) => number,
  bound: number,
  show: (figure: number) => string,
): { worst: string; problems: string[] } {
  const worst = new Map<number, Usage>();
  for (const sample of usage) {
    const known = worst.get(sample.node);
    if (known === undefined || figureOf(sample) > figureOf(known)) worst.set(sample.node, sample);
  }
  if (worst.size === 0) return { worst: 'nothing', problems: ['no process was ever looked at'] };
  const problems = [...worst.values()]
    .filter((sample) => figureOf(sample) > bound)
    .map(
      (sample) =>
        `node ${sample.node} had ${show(figureOf(sample))} after ${Math.round(sample.atMs / 1000)} s; the bound is ${show(bound)}`,
    );
  return { worst: show(Math.max(...[...worst.values()].map(figureOf))), problems: firstFew(problems) };
}
