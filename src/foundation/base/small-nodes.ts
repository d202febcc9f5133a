/**
 * The list of the members that have no room for the default `work.memoryMax` (docs/design/memory.md#small-machines).
 * It is stored as a cluster setting, such as `3:32 7:96`: each node's ID and its room in MiB, the smallest first.
 */
import type { NodeId } from './ids.js';
import { DEFAULT_WORK_LIMITS, LOWEST_WORK_LIMITS } from './work-limits.js';

export const SMALL_NODES_SETTING = 'internal.smallNodes';

const MIB = 1024 * 1024;
/** Only the smallest node matters. The others keep the limit low when it leaves. This many fit into a setting. */
const LISTED_MAX = 64;

export interface SmallNode {
  readonly node: NodeId;
  /** The highest `work.memoryMax` that fits into the node, in whole MiB. */
  readonly roomBytes: number;
}

/** Returns null if the text isn't a list. */
export function parseSmallNodes(text: string): SmallNode[] | null {
  if (!/^\d{1,9}:\d{1,4}( \d{1,9}:\d{1,4})*$/.test(text)) return null;
  const nodes = text.split(' ').map((word) => {
    const [node, mib] = word.split(':').map(Number) as [number, number];
    return { node, roomBytes: mib * MIB };
  });
  const isValid = nodes.every(({ roomBytes }) => roomBytes >= LOWEST_WORK_LIMITS.requestMemoryBytesMax);
  return isValid && nodes.length <= LISTED_MAX ? nodes : null;
}

/** Leaves out the nodes that aren't small. The result is empty if none is left. */
export function describeSmallNodes(nodes: readonly SmallNode[]): string {
  return nodes
    .filter(({ roomBytes }) => roomBytes < DEFAULT_WORK_LIMITS.requestMemoryBytesMax)
    .sort((a, b) => a.roomBytes - b.roomBytes || a.node - b.node)
    .slice(0, LISTED_MAX)
    .map(({ node, roomBytes }) => `${node}:${roomBytes / MIB}`)
    .join(' ');
}

export function smallNodesOf(settings: readonly { name: string; value: string }[]): SmallNode[] {
  return parseSmallNodes(settings.find(({ name }) => name === SMALL_NODES_SETTING)?.value ?? '') ?? [];
}

/** The default of `work.memoryMax` in a cluster with these nodes. */
export function defaultWorkMemoryBytes(nodes: readonly SmallNode[]): number {
  return Math.min(DEFAULT_WORK_LIMITS.requestMemoryBytesMax, ...nodes.map(({ roomBytes }) => roomBytes));
}
