/**
 * The three kinds of RESP listeners (the `routing` option), and how they handle commands differently.
 *
 * A `forward` listener accepts every command, and the gateway forwards it to the shard's leader. A `moved` listener
 * behaves like a Redis Cluster node. It replies with `MOVED` if another node leads the command's slot. Whole-keyspace
 * commands such as DBSIZE cover only the shards that this node leads, because cluster clients send them to each node
 * (client-keyspace.ts).
 * A `sentinel` listener has no commands that need routing (commands/sentinel-listener.ts).
 *
 * During a leader change, there is no node to redirect to. Redis rejects commands in that situation, and many clients
 * pass the error on to the application. Here the command is accepted, and waits for the leader as it would on a
 * `forward` listener.
 */
import {
  slotOfKey,
  UNPLACED,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Slot,
} from '../../../foundation/base/index.js';
import { firstKeyAt, lastKeyAt, type Command } from '../../../shard/kv/index.js';
import type { Arguments } from '../../../shard/protocol/index.js';
import { splitAddress, type HostPort, type RespRouting } from '../../../foundation/settings/index.js';
import { SEVERAL_SLOTS, withPlacementHint, type CommandGateway } from '../../gateway/port.js';
import type { ClusterDirectory, ShardMap } from '../../../foundation/topology/index.js';
import type { Clock } from '../../../foundation/ports/index.js';
import { LeaderHistory } from './leader-history.js';

export const SLOT_DOWN_TEXT = 'CLUSTERDOWN Hash slot not served';

/** Whether a command covers the clients of the whole cluster or only those of this node. */
export type Scope = 'cluster' | 'node';

const REDIS_MODES = { forward: 'standalone', moved: 'cluster', sentinel: 'sentinel' } as const;
const ADDRESS_FIELDS = { forward: 'resp', moved: 'respMoved', sentinel: 'respSentinel' } as const;

/** When a slot moves to another shard, every node has the new map well within this time. */
const MAP_SPREAD_MS = 1000;

export class ListenerRouting {
  /** Recent maps. A slot has just moved if one of them assigns it to a different shard. */
  private formerMaps: { readonly map: ShardMap; readonly untilMs: MonoMs }[] = [];
  private map: ShardMap;
  /** Null unless the mode is `moved`. */
  readonly history: LeaderHistory | null;

  constructor(
    readonly mode: RespRouting,
    private readonly gateway: CommandGateway,
    private readonly directory: ClusterDirectory,
    private readonly clock: Pick<Clock, 'monoMs'>,
  ) {
    this.map = directory.map();
    this.history = mode === 'moved' ? new LeaderHistory(directory) : null;
    if (mode !== 'moved') return;
    directory.onChange(() => {
      this.followMap();
      if (respAddressOf(directory, directory.nodeId, mode) !== null) this.history?.record();
    });
  }

  /** The kind of server that the listener acts as, for INFO and HELLO. */
  get redisMode(): string {
    return REDIS_MODES[this.mode];
  }

  private followMap(): void {
    const { map: former } = this;
    const nowMs = this.clock.monoMs();
    this.map = this.directory.map();
    if (this.formerMaps.length > 0)
      this.formerMaps = this.formerMaps.filter(({ untilMs }) => nowMs < untilMs);
    if (this.map.routingVersion !== former.routingVersion)
      this.formerMaps.push({ map: former, untilMs: nowMs + MAP_SPREAD_MS });
  }

  private hasJustMoved(slot: Slot, shard: GroupId): boolean {
    this.followMap();
    return this.formerMaps.some(
      ({ map }) => map.shardIdOfSlot(slot) >= 0 && map.shardIdOfSlot(slot) !== shard,
    );
  }

  /**
   * The whole cluster for a `forward` listener, which acts as a single server. Only this node for a `moved` listener,
   * because cluster clients query each node and combine the replies themselves.
   */
  get scope(): Scope {
    return this.mode === 'forward' ? 'cluster' : 'node';
  }

  /**
   * Returns the error with which a `moved` listener redirects a client, or null if the command may run here. `anyReplica`
   * means that the command is a read that a local follower may serve.
   */
  redirectOf(command: Command, args: Arguments, database: number, anyReplica: boolean): string | null {
    const { directory } = this;
    const { placements } = this.gateway;
    const { keySpecs, keys, categories } = command;
    // A placement is a rule that keeps all keys of a prefix or database in one slot. Shard channel names (SPUBLISH)
    // have slots too, but placements apply only to keys.
    const placedIn = keys.length > 0 ? database : UNPLACED;
    let slot = -1;
    let isPlaced = false;
    for (const spec of keySpecs) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        const start = args.start(at);
        const end = args.end(at);
        if (start === end && categories.includes('scripting')) continue;
        const placement = placements.match(placedIn, args.bytes, start, end);
        const next = placement?.slot ?? slotOfKey(args.bytes, start, end);
        if (slot >= 0 && next !== slot)
          return keys.length > 0 ? withPlacementHint(SEVERAL_SLOTS, command, args, database) : SEVERAL_SLOTS;
        slot = next;
        isPlaced ||= placement !== undefined;
      }
    }
    // Don't redirect if a placement rule, rather than the key's hash, chose the slot. The client would compute the
    // key's ordinary hash slot, and so would come back here after a MOVED. Let the gateway forward the command instead.
    if (slot < 0 || isPlaced) return null;
    const shard = directory.map().shardIdOfSlot(slot);
    if (shard < 0) return SLOT_DOWN_TEXT;
    const leader = directory.leaderOf(shard);
    if (leader === 0 || leader === directory.nodeId) return null;
    if (anyReplica && directory.servesAnyReads(shard)) return null;
    // As in Redis, a replica serves subscribers of shard channels. Not every client follows a redirect on a subscriber's connection.
    if (command.name.endsWith('subscribe') && followedShards(directory).includes(shard)) return null;
    // Don't redirect if the slot has just moved. The new leader may not have the new map yet, and would send the client
    // back.
    if (this.hasJustMoved(slot, shard)) return null;
    const address = respAddressOf(directory, leader, 'moved');
    return address === null ? SLOT_DOWN_TEXT : `MOVED ${slot} ${address.host}:${address.port}`;
  }
}

/**
 * The shards of which CLUSTER SLOTS lists this node as a replica (commands/cluster-topology.ts). Cluster clients expect a
 * replica to have its shards' keys and keyspace notifications.
 */
export function followedShards(directory: ClusterDirectory): GroupId[] {
  const { nodeId } = directory;
  const { shards } = directory.map();
  if (shards.some(({ id }) => directory.leaderOf(id) === nodeId)) return [];
  return shards.filter(({ replicas }) => replicas.some(({ node }) => node === nodeId)).map(({ id }) => id);
}

/** Returns the address of a node's listener of this kind, or null if the node doesn't have or doesn't advertise one. */
export function respAddressOf(
  directory: ClusterDirectory,
  node: NodeId,
  routing: RespRouting,
): HostPort | null {
  const address = directory.map().node(node)?.addresses[ADDRESS_FIELDS[routing]];
  if (address === undefined || address === '') return null;
  const split = splitAddress(address);
  return split.port === 0 ? null : split;
}
