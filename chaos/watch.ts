/**
 * Samples the cluster once a second during a run: each shard's leader and the plans in progress, as reported by the
 * coordinator, and the servers' resource usage. It queries all nodes at once and uses the first response, because any
 * node may be paused.
 */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { createGrpcControlClient } from '../src/adapters/index.js';
import type { ClusterResponse } from '../src/foundation/ports/index.js';
import type { Usage } from './verdict/check-resources.js';

const EVERY_MS = 1_000;
/** The timeout for a node's response. It is longer than `EVERY_MS`, because a late sample is better than none. */
const REPLY_MS_MAX = 2_000;
const KIB = 1024;

export interface Sample {
  readonly atMs: number;
  /** The coordinator's view of the cluster, or null if no coordinator was reachable. */
  readonly cluster: Pick<ClusterResponse, 'coordinator' | 'shards' | 'plans'> | null;
}

export interface Watched {
  /** The gRPC addresses in position order. They change when nodes are replaced. */
  readonly addresses: () => readonly string[];
  /** The pids in position order, or 0 for a node that isn't running. */
  readonly pids: () => readonly number[];
  readonly nowMs: () => number;
}

export class Watch {
  readonly samples: Sample[] = [];
  readonly usage: Usage[] = [];
  /** Maps every node id that was seen to its 1-based position, which identifies the node in faults, colors and logs. */
  readonly places = new Map<number, number>();
  private isOver = false;

  constructor(
    private readonly watched: Watched,
    private readonly control = createGrpcControlClient(),
  ) {}

  async run(): Promise<void> {
    const { pids, nowMs } = this.watched;
    for (let dueMs = nowMs(); !this.isOver; dueMs = Math.max(dueMs + EVERY_MS, nowMs())) {
      await sleep(Math.max(0, dueMs - nowMs()));
      const atMs = nowMs();
      for (const [i, pid] of pids().entries()) {
        const usage = usageOf(pid);
        if (usage !== null) this.usage.push({ node: i + 1, atMs, ...usage });
      }
      const cluster = await this.fetchStatus();
      this.samples.push({ atMs, cluster });
      const addresses = this.watched.addresses();
      for (const { id, addresses: own } of cluster?.nodes ?? []) {
        const place = addresses.indexOf(own.grpc) + 1;
        if (place > 0) this.places.set(id, place);
      }
    }
  }

  /** The latest response, or null before the first one. */
  get latest(): Sample['cluster'] {
    return this.samples.filter(({ cluster }) => cluster !== null).at(-1)?.cluster ?? null;
  }

  end(): void {
    this.isOver = true;
  }

  private fetchStatus(): Promise<ClusterResponse | null> {
    const addresses = this.watched.addresses();
    let missing = addresses.length;
    return new Promise((resolve) => {
      for (const address of addresses)
        this.control.call(
          address,
          'cluster',
          { forwarded: false, noWait: true },
          REPLY_MS_MAX,
          (_, response) => {
            if (response !== null || --missing === 0) resolve(response);
          },
        );
    });
  }
}

/** Returns null if the process has exited. */
function usageOf(pid: number): Pick<Usage, 'residentBytes' | 'handles'> | null {
  if (pid === 0) return null;
  try {
    const resident = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'));
    if (resident === null) return null; // a zombie has no memory
    return {
      residentBytes: Number(resident[1]) * KIB,
      handles: readdirSync(`/proc/${pid}/fd`).length,
    };
  } catch (error) {
    if (isGone(error)) return null;
    throw error;
  }
}

/** Counts a process's open sockets, including listening sockets. */
export function socketsOf(pid: number): number {
  if (pid === 0) return 0;
  return readdirSync(`/proc/${pid}/fd`).filter((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`).startsWith('socket:');
    } catch (error) {
      if (isGone(error)) return false; // closed since the directory was read
      throw error;
    }
  }).length;
}

function isGone(error: unknown): boolean {
  return error instanceof Error && 'code' in error && (error.code === 'ENOENT' || error.code === 'ESRCH');
}
