/** What a node reports about itself at each start. */

/** Version of the program; a test holds it equal to package.json's. */
export const VERSION = '0.1.0';

/** One HOST:PORT for each of a node's listeners. */
export interface NodeAddresses {
  readonly grpc: string;
  readonly peer: string;
  readonly resp: string;
  /** RESP listener that redirects as Redis Cluster does; empty: the node has none. */
  readonly respMoved: string;
  readonly http: string;
}

export interface StartProfile {
  /** Share of replicas relative to other nodes, in hundredths. */
  readonly weight: number;
  /** Failure domains, the widest first: `zone=a`, `host=h1`. */
  readonly labels: readonly string[];
  /** Grows with every start. A lower one than before means that the data directory is an old copy. */
  readonly bootNumber: number;
  /** Drawn at every start. The same boot number with another nonce means that there are two copies of the data directory. */
  readonly nonce: string;
}

export const DEFAULT_WEIGHT = 100;
export const LABELS_MAX = 8;

/**
 * The instance id of a node with `--storage memory` begins with this, and so does the id of its cluster
 * (docs/decisions/0061-storage-in-memory.md).
 */
export const IN_MEMORY_PREFIX = 'memory-';

/** Whether the node or the cluster with this instance id or cluster id keeps nothing on disk. */
export function isInMemory(id: string): boolean {
  return id.startsWith(IN_MEMORY_PREFIX);
}

/** The processes of one server have a label that begins with this. They never hold two replicas of a group (docs/decisions/0053-processes.md). */
export const MACHINE_LABEL = 'quorate.machine=';

/** What nodes on one machine have in common. A node without the label is a machine of its own, and `own` stands for it. */
export function machineOf<T>(labels: readonly string[] | undefined, own: T): string | T {
  return labels?.find((label) => label.startsWith(MACHINE_LABEL)) ?? own;
}

export function countMachines(nodes: readonly { readonly labels?: readonly string[] | undefined }[]): number {
  return new Set(nodes.map(({ labels }, i) => machineOf(labels, i))).size;
}
