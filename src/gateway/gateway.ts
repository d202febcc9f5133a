/**
 * The gateway takes every client request on this node, and decides how it runs:
 *
 *   it may block                      blocking/blocked-command.ts, which repeats it until a key is ready
 *   its keys are in one shard         routing/dispatcher.ts, which sends it to the shard's leader
 *   several shards, atomically        the client's queue, and then transactions/
 *   several shards, each by itself    fan-out/, which makes one request per shard
 */
import {
  ALL_SLOTS,
  assert,
  EMPTY_BYTES,
  type ClientMemory,
  type KeyPlacements,
  type Slot,
} from '../base/index.js';
import { KvError, Tag, type Arguments } from '../protocol/index.js';
import type { Command } from '../kv/index.js';
import { BlockedCommand, BlockedCommands, mayBlock, type BlockingDeps } from './blocking/blocked-command.js';
import { divide, fixedResultOf, needsTransaction, type Piece } from './fan-out/division.js';
import { JoinedResult } from './fan-out/joined-result.js';
import { commonSlot, locate } from './fan-out/locate.js';
import type { CommandGateway, ShardRange } from './port.js';
import { Request, type GatewayClient } from './request.js';
import type { ResultStreams } from './streams/result-streams.js';
import { ConnectionSessions, type ConnectionSessionsDeps } from './sessions/connection-sessions.js';

const SEVERAL_SHARDS = Uint8Array.of(Tag.error, KvError.severalShards);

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
    else if (request.target !== 'keys') dispatcher.submit(client, request);
    else if (client.atomicity === 'cluster') dispatcher.submitTransaction(client, request);
    else this.fanOut(client, request);
    // The request is reused, and must not keep a large buffer in memory until then.
    request.bytes = EMPTY_BYTES;
  }

  private fanOut(client: GatewayClient, request: Request): void {
    const { dispatcher } = this.deps;
    const map = this.deps.map();
    const { placements } = map;
    const encoded = request.view();
    const division = divide(
      encoded,
      {
        shard: 0,
        keys: { ...ALL_SLOTS, placements },
        slot: 0,
        atomicity: client.atomicity,
        scriptOf: (digest) => client.scriptOf?.(digest),
        slots: request.slots ?? undefined,
        map,
      },
      map,
    );
    if (needsTransaction(encoded, division, client.atomicity))
      return dispatcher.submitTransaction(client, request);
    if (typeof division === 'string') return dispatcher.reply(client, request, SEVERAL_SHARDS);
    const { pieces, join } = division;
    if (pieces.length === 0) return dispatcher.reply(client, request, fixedResultOf(division));
    const joined = join === null ? null : new JoinedResult(this.deps, client, request.token, division);
    const { token, deadline, flags, span } = request;
    const piece = new Request();
    pieces.forEach(({ slot, request: bytes }: Piece, index) => {
      piece.reset(bytes, 0, bytes.length, joined === null ? token : index, deadline);
      dispatcher.submit(joined ?? client, piece.toSlot(slot).with(flags, span).given(request.isGiven));
    });
  }

  forget(client: GatewayClient): void {
    const { queue } = client;
    if (queue.blocking instanceof BlockedCommand) queue.blocking.close();
    this.deps.dispatcher.forget(client);
    queue.bufferedBytes = 0;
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

  mayBlock({ atomicity }: GatewayClient, database: number, command: Command, args: Arguments): boolean {
    return mayBlock(this.deps.map(), atomicity === 'cluster', database, command, args);
  }

  get blockedCount(): number {
    return this.blocked.waiting.size;
  }

  get timedBlockedCount(): number {
    return this.blocked.timedCount;
  }
}
