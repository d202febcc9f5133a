/**
 * The gateway takes every client request on this node, compresses its large strings (compression/), and decides how it runs:
 *
 *   it may block                      blocking/blocked-command.ts, which repeats it until a key is ready
 *   its keys are in one shard         routing/dispatcher.ts, which sends it to the shard's leader
 *   its keys are in several shards    the client's queue, and then transactions/
 */
import {
  assert,
  EMPTY_BYTES,
  type KeyPlacements,
  type MemoryAccount,
  type MemoryConsumer,
  type Slot,
} from '../../foundation/base/index.js';
import { type Arguments } from '../../shard/protocol/index.js';
import type { Command } from '../../shard/kv/index.js';
import { BlockedCommand, BlockedCommands, mayBlock, type BlockingDeps } from './blocking/blocked-command.js';
import { commonSlot, locate } from './fan-out/locate.js';
import type { CommandGateway, ShardRange } from './port.js';
import type { GatewayClient, Request } from './request.js';
import { Gathering } from './replies/gathering.js';
import { OrderedWindow, type OrderedEncoder } from './replies/ordered-window.js';
import {
  BatchWindow,
  UnorderedWindow,
  type BatchEncoder,
  type ClientOutput,
  type UnorderedEncoder,
} from './replies/unordered-window.js';
import {
  UNSENT_BYTES_PAUSE,
  type SliceEncoder,
  type WindowDeps,
  type WindowLimits,
} from './replies/window.js';
import { ConnectionSessions, type ConnectionSessionsDeps } from './sessions/connection-sessions.js';
import { isKeyToCompress, type CompressionPolicy } from './compression/compress-request.js';
import { RequestCompressor } from './compression/compressor.js';

export interface GatewayDeps extends BlockingDeps, ConnectionSessionsDeps {
  /** Calls the listener whenever the map may have changed. */
  readonly onMapChange: (listener: () => void) => void;
  readonly compression: CompressionPolicy;
}

export class Gateway implements CommandGateway {
  readonly gathering: Gathering;
  readonly connections: ConnectionSessions;
  readonly compressor: RequestCompressor;
  private readonly blocked: BlockedCommands;
  private readonly windows: WindowDeps;

  constructor(private readonly deps: GatewayDeps) {
    const { streams, memory, map, clock, timers } = deps;
    this.windows = { streams, memory, map, clock, timers, gateway: this };
    this.gathering = new Gathering(memory);
    this.connections = new ConnectionSessions(deps);
    this.compressor = new RequestCompressor(deps.compression, timers, (client, request) =>
      this.run(client, request),
    );
    this.blocked = new BlockedCommands(deps);
    deps.onMapChange(() => this.blocked.followMap());
  }

  submit(client: GatewayClient, request: Request): void {
    assert(client.queue.blocking === null, 'a request was submitted behind a blocking command');
    this.compressor.submit(client, request);
    // The request is reused, and must not keep a large buffer in memory until then.
    request.bytes = EMPTY_BYTES;
  }

  private run(client: GatewayClient, request: Request): void {
    const { dispatcher } = this.deps;
    if (request.mayBlock) this.blocked.start(client, request);
    else if (request.target === 'keys') dispatcher.submitTransaction(client, request);
    else dispatcher.submit(client, request);
  }

  forget(client: GatewayClient): void {
    const { queue } = client;
    this.compressor.flush(queue);
    if (queue.blocking instanceof BlockedCommand) queue.blocking.close();
    this.deps.dispatcher.forget(client);
  }

  waitsForLeader(client: GatewayClient): boolean {
    return this.deps.dispatcher.waitsForLeader(client);
  }

  get hasRoom(): boolean {
    return this.deps.dispatcher.hasRoom && this.compressor.hasRoom;
  }

  get hasRoomForSmall(): boolean {
    return this.deps.dispatcher.hasRoomForSmall === true;
  }

  onRoom(listener: () => void): void {
    this.deps.dispatcher.onRoom(listener);
    this.compressor.onRoom(listener);
  }

  orderedWindow<Long extends SliceEncoder>(
    limits: WindowLimits,
    encoder: OrderedEncoder,
    wake: () => void,
  ): OrderedWindow<Long> {
    return new OrderedWindow(this.windows, limits, encoder, wake);
  }

  unorderedWindow<Long extends SliceEncoder>(
    limits: WindowLimits,
    output: ClientOutput,
    encoder: UnorderedEncoder<Long>,
  ): UnorderedWindow<Long> {
    return new UnorderedWindow(this.windows, limits, output, encoder);
  }

  batchWindow(limits: WindowLimits, output: ClientOutput, client: GatewayClient & BatchEncoder): BatchWindow {
    return new BatchWindow(this.windows, limits, output, client);
  }

  get unsentBytesMax(): number {
    return this.deps.memory.isFull ? 0 : UNSENT_BYTES_PAUSE;
  }

  get clientBytesMin(): number {
    return this.deps.memory.reservedBytes;
  }

  accountOf(consumer: MemoryConsumer): MemoryAccount {
    return this.deps.memory.account(consumer);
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

  mayCompressKey(bytes: Uint8Array, start: number, end: number): boolean {
    return isKeyToCompress(this.deps.compression, bytes, start, end);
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
