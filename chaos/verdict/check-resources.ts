/**
 * Checks the servers' memory and file handles, sampled from `/proc` every second. Memory must stay within the bound
 * that `memory.max` guarantees (docs/design/memory.md#memory-outside-the-tables). Handles must stay below the default
 * process limit of 1,024. After all clients disconnect, a node may have only slightly more connections than before they
 * connected, because even a small leak grows without bound.
 */
import { firstFew, type Check } from './check.js';

const MIB = 1024 * 1024;
const HANDLES_MAX = 1_000;
/** An allowance for connections that nodes and administrators may have opened in the meantime. */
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
  const { worst, problems } = check(
    usage,
    ({ residentBytes }) => residentBytes,
    boundBytes,
    (bytes) => `${Math.round(bytes / MIB)} MiB`,
  );
  return { name: 'memory', holds: `no node used more than ${worst}`, problems };
}

/** `sockets` has each node's count before the first client connected and after the last client disconnected. */
export function checkHandles(
  usage: readonly Usage[],
  sockets: readonly { readonly node: number; readonly before: number; readonly after: number }[],
): Check {
  const { worst, problems } = check(
    usage,
    ({ handles }) => handles,
    HANDLES_MAX,
    (count) => `${count} open files`,
  );
  for (const { node, before, after } of sockets)
    if (after > before + SOCKETS_MORE_MAX)
      problems.push(
        `node ${node} has ${after} connections after all clients left; it started with ${before}`,
      );
  return {
    name: 'handles',
    holds: `no node had more than ${worst}, and connections closed when their clients left`,
    problems,
  };
}

/** Reports each node's worst sample if it exceeds the bound. Having no samples is also a failure. */
function check(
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
  if (worst.size === 0) return { worst: 'nothing', problems: ['no process was ever sampled'] };
  const problems = [...worst.values()]
    .filter((sample) => figureOf(sample) > bound)
    .map(
      (sample) =>
        `node ${sample.node} had ${show(figureOf(sample))} after ${Math.round(sample.atMs / 1000)} s; the bound is ${show(bound)}`,
    );
  return { worst: show(Math.max(...[...worst.values()].map(figureOf))), problems: firstFew(problems) };
}
