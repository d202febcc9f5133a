/** The information that a node reports about itself each time it starts. */

/** Quorate's version. A test checks that it matches package.json. */
export const VERSION = '0.2.0';

/** One HOST:PORT for each of a node's listeners. */
export interface NodeAddresses {
  readonly grpc: string;
  readonly peer: string;
  readonly resp: string;
  /** The RESP listener that redirects as Redis Cluster does, or empty if the node has none. */
  readonly respMoved: string;
  /** The RESP listener that answers as a Redis Sentinel, or empty if the node has none. */
  readonly respSentinel: string;
  readonly http: string;
}

export interface StartProfile {
  /** The node's share of replicas relative to other nodes, in percent. */
  readonly weight: number;
  /** Failure domains, largest first. For example: `zone=a`, `host=h1`. */
  readonly labels: readonly string[];
  /** Increases with every start. If it goes down, the data directory is an old copy. */
  readonly bootNumber: number;
  /** Random for every start. Seeing one boot number with two nonces means that the data directory was copied. */
  readonly nonce: string;
}

export const DEFAULT_WEIGHT = 100;
export const LABELS_MAX = 8;

/**
 * The prefix of the instance ID and cluster ID when a node runs with `--storage memory`
 * (docs/design/storage.md#in-memory-storage).
 */
export const IN_MEMORY_PREFIX = 'memory-';

/** Whether this instance ID or cluster ID belongs to a node or cluster that stores nothing on disk. */
export function isInMemory(id: string): boolean {
  return id.startsWith(IN_MEMORY_PREFIX);
}

/**
 * All processes of one server share a label with this prefix. Together they hold at most one replica of each group
 * (docs/design/cluster.md#processes).
 */
export const MACHINE_LABEL = 'quorate.machine=';

/**
 * Returns a value that identifies the node's machine, which is its machine label. A node without that label counts as a
 * separate machine, and `own` is returned for it.
 */
export function machineOf<T>(labels: readonly string[] | undefined, own: T): string | T {
  return labels?.find((label) => label.startsWith(MACHINE_LABEL)) ?? own;
}

export const ZONE_LABEL = 'zone=';

/** The value of a node's `zone` label, or empty if it has none. */
export function zoneOf(labels: readonly string[] | undefined): string {
  return labels?.find((label) => label.startsWith(ZONE_LABEL))?.slice(ZONE_LABEL.length) ?? '';
}

export function countMachines(nodes: readonly { readonly labels?: readonly string[] | undefined }[]): number {
  return new Set(nodes.map(({ labels }, i) => machineOf(labels, i))).size;
}

/** A node's encryption at rest. While it is `encrypting` or `rotating`, some files are in plaintext or have an old key. */
export type EncryptionStatus =
  | { readonly state: 'off' }
  | { readonly state: 'on'; readonly keyId: string }
  | {
      readonly state: 'encrypting' | 'rotating';
      readonly keyId: string;
      /** The files that have yet to be rewritten, or null until they have been counted. */
      readonly left: { readonly logGenerations: number; readonly checkpoints: number } | null;
    };
