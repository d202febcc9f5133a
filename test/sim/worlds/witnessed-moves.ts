/**
 * Moves one shard while witnesses write and read one of its keys at every node. No two INCRs may return the same value,
 * and no read may be older than an earlier reply.
 */
import { expect } from 'vitest';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import type { ByteStream, ClusterResponse, AdminRequest } from '../../../src/foundation/ports/index.js';
import type { PlainWorld } from './plain-world.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import { keysOf, ShardKeys } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';

export const SHARDS = 4;
export const GROUP = 1;
/** The witnesses increment the first key. The other keys hold enough data to make a checkpoint take a while. */
export const [KEY = '', ...KEYS] = keysOf(GROUP, SHARDS, 81);
export const VALUE_BYTES = 20_000;

/** Clients that alternate INCR and GET on one key, over one connection to each machine. */
export class Witnesses {
  /** All INCR replies. */
  readonly counted: number[] = [];
  readonly stale: string[] = [];
  readonly errors: string[] = [];
  /** The longest time in which no witness got a reply to an INCR. */
  longestSilenceMs = 0;
  private readonly streams: ByteStream[] = [];
  private highest = 0;
  private countedAtMs: number;

  /** Each witness pauses for the given time between a reply and its next request. */
  constructor(
    world: PlainWorld,
    private readonly restMs = 0,
  ) {
    this.countedAtMs = world.loop.now();
    for (const address of world.cluster.addresses) this.begin(world, address);
  }

  private begin(world: PlainWorld, address: string): void {
    const replies = new RespReplies();
    let isRead = false;
    let floor = 0;
    const next = (): void => {
      isRead = !isRead;
      floor = this.highest;
      stream.write(encodeRequest(isRead ? ['GET', KEY] : ['INCR', KEY]));
    };
    const owner = world.loop.owner();
    const stream = world.network.connectStream(owner, address, {
      onData: (bytes) => {
        for (const reply of replies.push(bytes)) {
          if (reply.kind === 'error') this.errors.push(reply.text);
          else this.note(isRead, numberOf(reply), floor, address, world.loop.now());
          if (this.restMs === 0) next();
          else world.loop.schedule(owner, this.restMs, next);
        }
      },
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    this.streams.push(stream);
    next();
  }

  stop(): void {
    for (const stream of this.streams) stream.destroy();
  }

  private note(isRead: boolean, value: number, floor: number, address: string, nowMs: number): void {
    if (!(value >= floor)) this.stale.push(`${address} told ${value} after ${floor}`);
    if (isRead) return;
    this.counted.push(value);
    this.longestSilenceMs = Math.max(this.longestSilenceMs, nowMs - this.countedAtMs);
    this.countedAtMs = nowMs;
    this.highest = Math.max(this.highest, value);
  }

  check(countMin: number): void {
    expect(this.stale).toEqual([]);
    expect(new Set(this.counted).size).toBe(this.counted.length);
    expect(this.counted.length).toBeGreaterThan(countMin);
    // Increments that were applied without a reply must not exceed those reported as unknown.
    const unknown = this.errors.filter((error) => error.startsWith('OUTCOMEUNKNOWN')).length;
    expect(this.highest - this.counted.length).toBeLessThanOrEqual(unknown + SHARDS + 1);
  }
}

/** Returns 0 if the key doesn't exist yet. */
export function numberOf(reply: RespReply): number {
  if (reply.kind === 'int') return reply.value;
  return reply.kind === 'bulk' ? Number(reply.text ?? 0) : NaN;
}

export interface Ends {
  readonly from: Machine;
  readonly to: Machine;
}

/** Picks a move's source (the shard's leader or a follower) and its target (a node with no replica of the shard). */
export function endsOf(world: PlainWorld, isFromLeader = true): Ends {
  const shard = world.look()?.shards.find(({ id }) => id === GROUP);
  const holders = shard?.replicas.map(({ node }) => node) ?? [];
  const source = holders.find((node) => (node === shard?.leader) === isFromLeader);
  const from = world.cluster.ofNode(source ?? 0);
  const to = world.cluster.machines.find(({ nodeId }) => !holders.includes(nodeId));
  if (from === null || to === undefined) throw new Error('no ends of a move');
  return { from, to };
}

/** Requests a plan, and returns its id as soon as the response arrives. */
export function begin(world: PlainWorld, adminRequest: AdminRequest): number {
  let id = 0;
  const request = { ...adminRequest, dryRun: false, forwarded: false };
  world.cluster.call(world.leaderOf(0), 'manage', request, (failure, reply) => {
    expect([failure, reply?.plan?.state]).toEqual([null, 'running']);
    id = reply?.plan?.id ?? 0;
  });
  world.stepUntil('the plan has begun', 5_000, () => id > 0);
  return id;
}

export function move(world: PlainWorld, { from, to }: Ends): number {
  return begin(world, { action: 'migrate', group: GROUP, from: from.nodeId, to: to.nodeId });
}

export function phaseOf(cluster: ClusterResponse | null): string {
  return cluster?.plans.at(-1)?.moves[0]?.phase ?? 'none';
}

export function holdersOf(cluster: ClusterResponse): number[] {
  const replicas = cluster.shards.find(({ id }) => id === GROUP)?.replicas ?? [];
  return replicas.map(({ node }) => node).sort((a, b) => a - b);
}

/** Writes the keys and truncates the shard's log on all nodes, so that a new replica needs a checkpoint. */
export function fill(world: PlainWorld): ShardKeys {
  const keys = new ShardKeys(world, KEYS, VALUE_BYTES);
  const hasAll = ({ group, firstIndex }: ReplicaStatus): boolean => group === GROUP && firstIndex === 1;
  while (world.cluster.machines.some((machine) => world.cluster.status(machine)?.replicas.some(hasAll))) {
    // The log is truncated at the second checkpoint, and each checkpoint needs a new entry.
    world.ask(['DEL', KEY]);
    let isWritten = false;
    world.cluster.call(world.leaderOf(GROUP), 'checkpoint', { group: GROUP, timeoutMs: 4_000 }, (failure) => {
      expect(failure).toBeNull();
      isWritten = true;
    });
    world.stepUntil('a checkpoint', 5_000, () => isWritten);
  }
  return keys;
}
