/**
 * Looks at the cluster once a second while it is hurt: who leads each shard and which plans are under way, as its
 * coordinator tells, and what the server processes take. Asks all nodes at once and takes the first answer, since any of
 * them may stand still.
 */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import { createGrpcControlClient } from '../src/adapters/index.js';
import type { ClusterResponse } from '../src/ports/index.js';
import type { Usage } from './verdict/check-resources.js';

const EVERY_MS = 1_000;
/** A late answer is better than none: the next look comes later then. */
const ANSWER_MS_MAX = 2_000;
const KIB = 1024;

export interface Look {
  readonly atMs: number;
  /** null: nobody who coordinates could be asked. */
  readonly cluster: Pick<ClusterResponse, 'coordinator' | 'shards' | 'plans'> | null;
}

export interface Watched {
  /** gRPC addresses by place, the first one first: as nodes are replaced, they change. */
  readonly addresses: () => readonly string[];
  /** By place; 0: it does not run. */
  readonly pids: () => readonly number[];
  readonly nowMs: () => number;
}

export class Watch {
  readonly looks: Look[] = [];
  readonly usage: Usage[] = [];
  /** Of every node id that was seen its place, from 1 on: what faults, colours and logs go by. */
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
      const cluster = await this.look();
      this.looks.push({ atMs, cluster });
      const addresses = this.watched.addresses();
      for (const { id, addresses: own } of cluster?.nodes ?? []) {
        const place = addresses.indexOf(own.grpc) + 1;
        if (place > 0) this.places.set(id, place);
      }
    }
  }

  /** The last answer; null before the first one. */
  get latest(): Look['cluster'] {
    return this.looks.filter(({ cluster }) => cluster !== null).at(-1)?.cluster ?? null;
  }

  end(): void {
    this.isOver = true;
  }

  private look(): Promise<ClusterResponse | null> {
    const addresses = this.watched.addresses();
    let missing = addresses.length;
    return new Promise((resolve) => {
      for (const address of addresses)
        this.control.call(address, 'cluster', { forwarded: false }, ANSWER_MS_MAX, (_, response) => {
          if (response !== null || --missing === 0) resolve(response);
        });
    });
  }
}

/** null: the process has ended. */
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

/** Open sockets of a process, those that it listens on included. */
export function socketsOf(pid: number): number {
  if (pid === 0) return 0;
  return readdirSync(`/proc/${pid}/fd`).filter((fd) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${fd}`).startsWith('socket:');
    } catch (error) {
      if (isGone(error)) return false; // closed since the folder was read
      throw error;
    }
  }).length;
}

function isGone(error: unknown): boolean {
  return error instanceof Error && 'code' in error && (error.code === 'ENOENT' || error.code === 'ESRCH');
}
