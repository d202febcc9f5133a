/** Pure functions that compute a local cluster's shape and each node's ports and directory. */
import type { DeclaredName } from '../../../foundation/settings/index.js';
import path from 'node:path';

/** The listeners of each node. `resp` forwards commands; `moved` and `sentinel` answer as Redis Cluster and Sentinel. */
export const DEV_LISTENERS = ['grpc', 'peer', 'resp', 'moved', 'sentinel', 'http'] as const;
export type DevListener = (typeof DEV_LISTENERS)[number];

/** A local cluster's size. It can't be changed once the data directory exists. */
export interface ClusterShape {
  readonly nodes: number;
  readonly shards: number;
  readonly replicas: number;
}

export interface DevOptions {
  /** The values given on the command line. The rest come from the data directory or the defaults. */
  readonly asked: Partial<ClusterShape>;
  readonly basePorts: Readonly<Record<DevListener, number>>;
  readonly data: string;
  readonly fresh: boolean;
  /** With `memory`, the nodes write only their `.log` files to the `data` directory. Default: disk. */
  readonly storage?: 'disk' | 'memory';
  /** The cluster settings that each server is started with, such as `--eviction-policy`. */
  readonly declared?: Readonly<Partial<Record<DeclaredName, string | undefined>>>;
  /** The values of each server's `--rule`. */
  readonly rules?: readonly string[] | undefined;
  /**
   * Each server's `--processes`. Default: same as the last start, or 1. `baseProcessPort` is the first of the ports
   * that those processes use.
   */
  readonly processes?: string | undefined;
  readonly baseProcessPort?: number | undefined;
}

export interface PlannedNode {
  readonly number: number;
  readonly addresses: Readonly<Record<DevListener, string>>;
  readonly ports: Readonly<Record<DevListener, number>>;
  readonly directory: string;
  readonly logFile: string;
}

export const DEV_HOST = '127.0.0.1';
const DEFAULT_NODES = 3;
const DEFAULT_SHARDS = 1;
export const DEFAULT_REPLICAS = 3;

/** Why a cluster can't be started, and what to do about it. */
export interface Rejection {
  readonly problem: string;
  readonly next: string;
}

export type ShapeResult =
  | { readonly ok: true; readonly shape: ClusterShape }
  | ({ readonly ok: false; readonly kind: 'usage' | 'rejected' } & Rejection);

/** Returns the stored shape, unless the command line contradicts it. If none is stored, uses the flags and defaults. */
export function decideShape(
  asked: Partial<ClusterShape>,
  stored: ClusterShape | null,
  data: string,
): ShapeResult {
  if (stored) {
    for (const key of ['nodes', 'shards', 'replicas'] as const) {
      if (asked[key] !== undefined && asked[key] !== stored[key]) {
        const problem =
          `${data} contains a cluster with --nodes ${stored.nodes} --shards ${stored.shards} --replicas ${stored.replicas}, ` +
          `which conflicts with --${key} ${asked[key]}`;
        const next = `omit --${key}, choose a different directory with --data DIR, or delete the existing cluster with --fresh`;
        return { ok: false, kind: 'rejected', problem, next };
      }
    }
    return { ok: true, shape: stored };
  }
  const nodes = asked.nodes ?? DEFAULT_NODES;
  const replicas = asked.replicas ?? Math.min(DEFAULT_REPLICAS, nodes);
  if (replicas > nodes) {
    return {
      ok: false,
      kind: 'usage',
      problem: `--replicas ${replicas} needs at least that many nodes, but --nodes is ${nodes}`,
      next: `use --nodes ${replicas} or --replicas ${nodes}`,
    };
  }
  return { ok: true, shape: { nodes, shards: asked.shards ?? DEFAULT_SHARDS, replicas } };
}

export function planNodes(options: DevOptions, nodeCount: number): PlannedNode[] {
  return Array.from({ length: nodeCount }, (_, i) => {
    const ports = Object.fromEntries(
      DEV_LISTENERS.map((name) => [name, options.basePorts[name] + i]),
    ) as Record<DevListener, number>;
    const addresses = Object.fromEntries(
      DEV_LISTENERS.map((name) => [name, `${DEV_HOST}:${ports[name]}`]),
    ) as Record<DevListener, string>;
    const directory = path.join(options.data, `n${i + 1}`);
    return { number: i + 1, addresses, ports, directory, logFile: `${directory}.log` };
  });
}

/** Detects two listeners on the same port, or a port that is out of range. Returns null if there is no problem. */
export function checkPorts(nodes: readonly PlannedNode[]): Rejection | null {
  const owners = new Map<number, string>();
  for (const node of nodes) {
    for (const listener of DEV_LISTENERS) {
      const port = node.ports[listener];
      const owner = `the ${listener} listener of node ${node.number}`;
      if (port > 65535) {
        return {
          problem: `port ${port} (${owner}) is out of range`,
          next: `choose a lower --base-${listener}`,
        };
      }
      const other = owners.get(port);
      if (other !== undefined) {
        return {
          problem: `port ${port} would be used by both ${other} and ${owner}`,
          next: `choose another --base-${listener}`,
        };
      }
      owners.set(port, owner);
    }
  }
  return null;
}
