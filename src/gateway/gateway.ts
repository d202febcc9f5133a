/**
 * The gateway takes every client request on this node, and decides how it runs:
 *
 *   it may block                      blocking/blocked-command.ts, which repeats it until a key is ready
 *   its keys are in one shard         routing/dispatcher.ts, which sends it to the shard's leader
 *   its keys are in several shards    the client's queue, and then transactions/
 */
import { assert, EMPTY_BYTES, type ClientMemory, type KeyPlacements, type Slot } from '../base/index.js';
import { type Arguments } from '../protocol/index.js';
import type { Command } from '../kv/index.js';
import { BlockedCommand, BlockedCommands, mayBlock, type BlockingDeps } from './blocking/blocked-command.js';
import { commonSlot, locate } from './fan-out/locate.js';
import type { CommandGateway, ShardRange } from './port.js';
import type { GatewayClient, Request } from './request.js';
import type { ResultStreams } from './streams/result-streams.js';
import { ConnectionSessions, type ConnectionSessionsDeps } from './sessions/connection-sessions.js';

export interface GatewayDeps extends BlockingDeps, ConnectionSessionsDeps {
  /** Calls the listener whenever the map may have changed. */
  readonly onMapChange: (listener: () => void) => void;
}

export class Gateway implements CommandGateway {
  readonly streams: ResultStreams;
  readonly memory: ClientMemory;
  readonly connections: ConnectionSessions;
  private readonly blocked: BlockedCommands;

  constructor(private readonly deps: GatewayDeps) {
    this.streams = deps.streams;
    this.memory = deps.memory;
    this.connections = new ConnectionSessions(deps);
    this.blocked = new BlockedCommands(deps);
    deps.onMapChange(() => this.blocked.followMap());
  }

  submit(client: GatewayClient, request: Request): void {
    const { dispatcher } = this.deps;
    assert(client.queue.blocking === null, 'a request was submitted behind a blocking command');
    if (request.mayBlock) this.blocked.start(client, request);
    else if (request.target === 'keys') dispatcher.submitTransaction(client, request);
    else dispatcher.submit(client, request);
    // The request is reused, and must not keep a large buffer in memory until then.
    request.bytes = EMPTY_BYTES;
  }

  forget(client: GatewayClient): void {
    const { queue } = client;
    if (queue.blocking instanceof BlockedCommand) queue.blocking.close();
    this.deps.dispatcher.forget(client);
  }

  get hasRoom(): boolean {
    return this.deps.dispatcher.hasRoom;
  }

  onRoom(listener: () => void): void {
    this.deps.dispatcher.onRoom(listener);
  }

  locate(database: number, command: Command, args: Arguments): Slot {
    return locate(this.deps.map(), database, command, args);
  }

  commonSlot(a: Slot, b: Slot): Slot {
    return commonSlot(this.deps.map(), a, b);
  }

  get placements(): KeyPlacements {
    return this.deps.map().placements;
  }

  shards(): readonly ShardRange[] {
    return this.deps.map().shards.map(({ id, firstSlot, lastSlot }) => ({ shard: id, firstSlot, lastSlot }));
  }

  mayBlock(database: number, command: Command, args: Arguments): boolean {
    return mayBlock(this.deps.map(), database, command, args);
  }

  get blockedCount(): number {
    return this.blocked.waiting.size;
  }

  get timedBlockedCount(): number {
    return this.blocked.timedCount;
  }
}
