/**
 * The lower half of a gateway, over real in-memory state machines, one per shard, without replication. Results are queued until the test
 * delivers them, in any order. The test can also make commands fail. As the port requires, each command has exactly one
 * result, which is never delivered inside `submit` or to a forgotten client.
 */
import { createHash } from 'node:crypto';

import {
  ClientMemory,
  InputBudget,
  ByteWriter,
  Counter,
  KNOWN_VERSIONS,
  LONG_RESULT_BYTES,
  NO_PLACEMENTS,
  type ErrorReason,
  type MonoMs,
  type KeyPlacements,
  type Slot,
} from '../../../../../src/foundation/base/index.js';
import { ResultSources } from '../../../../../src/server/gateway/streams/result-sources.js';
import { ResultStreams } from '../../../../../src/server/gateway/streams/result-streams.js';
import { CommandFlag, isInLog } from '../../../../../src/replication/group/index.js';
import { ChangeSubscriptions } from '../../../../../src/replication/shard-replica/index.js';
import { Gateway, type GatewayDeps } from '../../../../../src/server/gateway/gateway.js';
import { Request, type GatewayClient, type ShardRange } from '../../../../../src/server/gateway/index.js';
import type { Pop } from '../../../../../src/server/gateway/request.js';
import type { ShardDispatcher } from '../../../../../src/server/gateway/request.js';
import {
  createKv,
  KeyObservers,
  type Kv,
  type KvOptions,
  type StreamOpener,
} from '../../../../../src/shard/kv/index.js';
import {
  encodeSetOwnership,
  hasTag,
  isWriteOp,
  putFailed,
  readKeysApart,
  SLICED_RESULT_BYTES_MAX,
  type MessageListener,
} from '../../../../../src/shard/protocol/index.js';
import {
  EMPTY_SHARD_MAP,
  ShardMap,
  slotRanges,
  type NodeEntry,
} from '../../../../../src/foundation/topology/index.js';
import { scriptRunner } from '../../../../support/script-engine.js';
import { WaitQueues, type LeaderReplica } from '../../../../../src/server/gateway/blocking/wait-queues.js';
import { WaiterBus } from '../../../../../src/server/gateway/blocking/waiter-messages.js';
import { Waiters } from '../../../../../src/server/gateway/blocking/waiters.js';
import type { Clock, Timers } from '../../../../../src/foundation/ports/index.js';
import { encodeEntry, hashWithoutLinks } from '../../../shard/kv/kv-driver.js';
import { DirectTransactions } from '../../../../support/direct-transactions.js';
import type { PublishingReplica } from '../../../../../src/cluster/bus/shard-messages.js';
import type { FakeBus } from './fake-bus.js';

const NODE = { id: 1, state: 'up' } as NodeEntry;
const NO_MAP = {
  reason: 'NOT_INITIALIZED',
  message: 'this node has not received the shard map yet',
} as const;

interface Waiting {
  readonly shard: number;
  readonly client: GatewayClient;
  readonly token: number;
  readonly result: Uint8Array;
  /** Determines how the command counts in `client.queue`. */
  readonly isOrdered: boolean;
}

export class KvGateway implements ShardDispatcher {
  hasRoom = true;
  hasRoomForSmall = false;
  placements = NO_PLACEMENTS;
  /** False until the first map arrives. */
  mapKnown = true;
  /** The flags of each submitted command. */
  readonly flags: number[] = [];
  submitted = 0;
  /** The number of commands that came through `submitTransaction`. */
  atomicCount = 0;
  readonly deadlines: MonoMs[] = [];
  readonly forgotten = new Set<GatewayClient>();
  /** Commands for these shards fail with the given error, without being run. */
  readonly failing = new Map<number, { reason: ErrorReason; message: string }>();
  waiting: Waiting[] = [];
  /** Repeated requests that wait for room, and their clients' later requests. */
  private delayed: { readonly client: GatewayClient; readonly request: Request }[] = [];
  nowMs = 1_700_000_000_000;
  /** Each node's listener for the messages that a shard publishes. */
  private readonly publishing: PublishingReplica[] = [];
  readonly messageListeners: ((shard: number, ...published: Parameters<MessageListener>) => void)[] = [];

  private readonly ranges: readonly ShardRange[];
  readonly observers = new KeyObservers();
  private readonly machines: Kv[];
  private readonly indexes: number[];
  private readonly feeds: ChangeSubscriptions[];
  private readonly leaderReplicas: LeaderReplica[] = [];
  private knownMap: ShardMap | null = null;
  private roomListener: () => void = () => undefined;

  /** The limit on the memory for clients. Set it before the server is created. */
  clientBytesMax = Infinity;
  /** The node's long results. `createGateway` sets it. */
  sources!: ResultSources;
  streams!: ResultStreams;
  /** See `TransactionCoordinatorDeps`. */
  slicedReplyBytesMax = SLICED_RESULT_BYTES_MAX;
  memory = new ClientMemory(Infinity, new InputBudget(Infinity, () => undefined), () => undefined);
  private readonly opener = openerOf(() => this.sources);

  constructor(
    readonly shardCount = 4,
    initialClusterVersion = KNOWN_VERSIONS.max,
    limits: KvOptions['limits'] = {},
  ) {
    this.ranges = slotRanges(shardCount).map((range, i) => ({ shard: i + 1, ...range }));
    this.machines = this.ranges.map(({ firstSlot, lastSlot }) =>
      createKv({
        hashSeed: 7,
        valueBytesMax: 8 * 1024 * 1024,
        firstSlot,
        lastSlot,
        initialClusterVersion,
        limits,
        scripts: scriptRunner,
        streams: this.opener,
        observers: this.observers,
      }),
    );
    this.indexes = this.machines.map(() => 0);
    const resyncs = new Counter();
    this.feeds = this.machines.map(
      (machine) => new ChangeSubscriptions({ kv: machine, servesAnyReads: true }, () => resyncs),
    );
  }

  /** The shards' leader replicas, as seen by change feed readers. */
  replicas(): { group: number; serves: boolean; feed: ChangeSubscriptions }[] {
    return this.feeds.map((feed, i) => ({ group: i + 1, serves: true, feed }));
  }

  get publishingReplicas(): PublishingReplica[] {
    const raft = { role: 'leader', term: 1, termAt: () => 1 } as const;
    return this.machines.map((machine, i) => {
      if (this.publishing[i]?.kv !== machine)
        this.publishing[i] = { group: i + 1, appliedIndex: 0, raft, kv: machine };
      return this.publishing[i];
    });
  }

  /** A shard, as seen by its leader's wait queues. */
  replica(shard: number, leaderNode: number, timers: Timers): LeaderReplica {
    return (this.leaderReplicas[shard] ??= {
      leaderNode,
      gate: null,
      submitPastGate: () => undefined,
      feed: this.feeds[shard - 1] as ChangeSubscriptions,
      submitRead: (command, start, end, sink, token) =>
        timers.soon(() => {
          const out = new ByteWriter();
          this.machines[shard - 1]?.read(command, start, end, this.nowMs, out);
          sink.onResult(token, out.buffer, 0, out.length);
        }),
    });
  }

  /** Returns a gateway that sends its requests here. Its node leads all shards. */
  createGateway(
    time: Clock & Timers,
    bus: FakeBus,
    deps: Pick<GatewayDeps, 'input'> & GatewayDeps['limits'] & { readonly outputBytesMax: number },
  ): { gateway: Gateway; waitQueues: WaitQueues } {
    const { node: nodeId } = bus;
    const now = (): number => time.monoMs();
    const memory = (this.memory = new ClientMemory(
      this.clientBytesMax,
      deps.input,
      (ms, run) => void time.after(ms, run),
    ));
    const sources = (this.sources = new ResultSources({
      ...deps,
      nodeId,
      bootNumber: 1,
      memory,
      now,
      timers: time,
    }));
    const streams = (this.streams = new ResultStreams({
      nodeId,
      sources,
      timers: time,
      now,
      send: () => undefined,
      limits: deps,
    }));
    const shared = { clock: time, timers: time, bus: new WaiterBus(bus, nodeId, time) };
    const waitQueues = new WaitQueues({
      ...shared,
      nodeId,
      replica: (shard) => this.replica(shard, nodeId, time),
    });
    const directory = { leaderOf: () => nodeId, onChange: () => undefined };
    const waiters = new Waiters({
      ...shared,
      directory,
      bootNumber: 1,
      metrics: { onLimitHit: () => undefined },
    });
    const map = (): ShardMap => this.map;
    const gateway = new Gateway({
      ...deps,
      ...shared,
      limits: deps,
      waiters,
      memory,
      streams,
      map,
      dispatcher: this,
      onMapChange: () => undefined,
      compression: { bytesMin: Infinity, allows: () => false },
      entropy: { u32: () => 1 },
      clusterId: () => 'test',
      sessionClock: { nowMs: () => this.nowMs, atMs: () => this.nowMs, allows: () => true },
      sha256: (bytes) => createHash('sha256').update(bytes).digest('hex'),
    });
    return { gateway, waitQueues };
  }

  private get map(): ShardMap {
    if (!this.mapKnown) return EMPTY_SHARD_MAP;
    if (this.knownMap?.placements !== this.placements) {
      const shards = this.ranges.map(({ shard, ...range }) => ({
        id: shard,
        replicas: [{ id: 1, node: 1 }],
        ...range,
      }));
      const version = (this.knownMap?.version ?? 0) + 1;
      this.knownMap = new ShardMap(version, [NODE], shards, this.placements, version);
    }
    return this.knownMap;
  }

  submit(client: GatewayClient, request: Request): void {
    if (!request.isRepeat && !this.delayed.some((each) => each.client === client))
      return this.send(client, request);
    const copy = Object.assign(new Request(), request, { bytes: request.bytes.slice(0, request.end) });
    this.delayed.push({ client, request: copy });
  }

  /** Returns whether any results are waiting. */
  private sendDelayed(): boolean {
    const stuck = new Set<GatewayClient>();
    this.delayed = this.delayed.filter(({ client, request }) => {
      if (stuck.has(client) || (request.isRepeat && client.window?.hasRoomFor(request.token) === false))
        stuck.add(client);
      else this.send(client, request);
      return stuck.has(client);
    });
    return this.waiting.length > 0;
  }

  private send(client: GatewayClient, request: Request): void {
    const shard = request.target === 'shard' ? request.shard : this.shardOf(request.slot);
    const asked = isWriteOp(request.bytes[request.start] as number) ? CommandFlag.write : request.flags;
    this.count(request);
    const result = this.resultOf(shard, commandOf(client, request));
    this.add(client, request, shard, result, isInLog(client.queue.withOrder(asked, shard)));
  }

  submitTransaction(client: GatewayClient, request: Request): void {
    this.count(request);
    this.atomicCount++;
    const bytes = request.view().slice();
    const { streams, memory, slicedReplyBytesMax } = this;
    const transactions = new DirectTransactions(this.ranges, (shard, step) => this.resultOf(shard, step), {
      streams,
      memory,
      slicedReplyBytesMax,
    });
    const result = this.mapKnown
      ? transactions.run(bytes, this.placements, request.slots, (digest) => client.scriptOf?.(digest))
      : this.resultOf(-1, bytes);
    this.add(client, request, 1, result, isWriteOp(bytes[0] as number));
  }

  reply(client: GatewayClient, request: Request, result: Uint8Array): void {
    this.add(client, request, 0, result, false);
  }

  private count({ flags, deadline }: Request): void {
    this.flags.push(flags);
    this.submitted++;
    this.deadlines.push(deadline);
  }

  private add(
    client: GatewayClient,
    { token }: Request,
    shard: number,
    result: Uint8Array,
    isOrdered: boolean,
  ): void {
    client.queue.add(shard, isOrdered);
    this.waiting.push({ shard, client, token, result, isOrdered });
  }

  private resultOf(shard: number, command: Uint8Array): Uint8Array {
    const failure = shard < 0 ? NO_MAP : this.failing.get(shard);
    // V8 allocates up to 64 bytes on its own heap, which is much faster.
    const out = new ByteWriter(64);
    if (failure) putFailed(out, failure.reason, failure.message, 0);
    else this.run(shard, command, out);
    return out.take();
  }

  waitsForLeader(): boolean {
    return false;
  }

  forget(client: GatewayClient): void {
    const { queue } = client;
    this.forgotten.add(client);
    this.delayed = this.delayed.filter((each) => each.client !== client);
    for (const w of this.waiting) if (w.client.queue === queue) queue.remove(w.shard, w.isOrdered);
    this.waiting = this.waiting.filter((w) => w.client.queue !== queue);
  }

  shardOf(slot: Slot): number {
    return this.mapKnown ? this.shardAt(slot) : -1;
  }

  shards(): readonly ShardRange[] {
    return this.mapKnown ? this.ranges : [];
  }

  onRoom(listener: () => void): void {
    this.roomListener = listener;
  }

  giveRoom(): void {
    this.hasRoom = true;
    this.roomListener();
  }

  /** Delivers all results. `pick` gets the number of waiting results and returns the index of the next one. */
  deliverAll(pick: (count: number) => number = () => 0): void {
    while (this.waiting.length > 0 || this.sendDelayed()) this.deliver(pick(this.waiting.length));
  }

  /** Delivers the waiting result at this index. */
  deliver(position: number, pop?: Omit<Pop, 'bytes'>): void {
    const [next] = this.waiting.splice(position, 1);
    if (!next) throw new Error(`no result at ${position}`);
    // With `shards.autoPlace` off, the client gets a script's error without its link.
    const isStep = next.client.mayCrossShards === undefined;
    const apart = isStep ? null : readKeysApart(next.result, 0, next.result.length);
    const result = apart === null ? next.result : next.result.subarray(0, 4 + apart.text.length);
    // Offset within the buffer, to catch a client that ignores `start`.
    const padded = new Uint8Array(result.length + 8).fill(0xee);
    padded.set(result, 4);
    next.client.queue.remove(next.shard, next.isOrdered);
    if (pop !== undefined) next.client.window?.addPop?.(next.token, { ...pop, bytes: result.length });
    next.client.onResult(next.token, padded, 4, 4 + result.length);
    if (next.result.length <= LONG_RESULT_BYTES) padded.fill(0xee);
  }

  /** Gives the shards these placements. The gateway's own table is `placements`. */
  placeInShards(placements: KeyPlacements, epoch = 1): void {
    for (const { shard, ...slots } of this.ranges) {
      const w = new ByteWriter();
      encodeSetOwnership(w, { ...slots, placements, epoch, next: null });
      this.run(shard, w.view(), new ByteWriter());
    }
  }

  /** Leaves out the record of linked keys, so that a command in a transaction can be compared with the same one alone. */
  stateHash(shard: number): string {
    return hashWithoutLinks(this.machines[shard - 1] as Kv);
  }

  lastVersion(shard: number): number {
    return (this.machines[shard - 1] as Kv).lastVersion;
  }

  /** Another replica takes over. It loads the shard's state from a snapshot into new tables. */
  changeLeader(shard: number): void {
    const { firstSlot, lastSlot } = this.ranges[shard - 1] as ShardRange;
    const next = createKv({ hashSeed: 99, valueBytesMax: 8 * 1024 * 1024, firstSlot, lastSlot });
    const source = (this.machines[shard - 1] as Kv).snapshot();
    const loader = next.loader();
    for (let chunk = source.next(4096); chunk !== null; chunk = source.next(4096)) loader.push(chunk);
    loader.finish();
    this.machines[shard - 1] = next;
  }

  /** Resets all shards to an empty state. */
  loseState(): void {
    this.ranges.forEach(({ firstSlot, lastSlot }, i) => {
      this.machines[i] = createKv({
        hashSeed: 7,
        valueBytesMax: 1024,
        firstSlot,
        lastSlot,
        scripts: scriptRunner,
      });
    });
  }

  private shardAt(slot: Slot): number {
    return this.ranges.findIndex((range) => slot <= range.lastSlot) + 1;
  }

  private run(shard: number, command: Uint8Array, out: ByteWriter): void {
    const kv = this.machines[shard - 1] as Kv;
    kv.onPublished = (...published) =>
      this.messageListeners.forEach((listener) => listener(shard, ...published));
    const isLogged = isWriteOp(command[0] as number) || hasTag(command, 0);
    const index = ((this.indexes[shard - 1] as number) += 1);
    kv.apply(index, 1, encodeEntry(this.nowMs, isLogged ? [command] : []), {
      onResult: (_position, bytes, start, end) => out.bytes(bytes, start, end),
    });
    this.feeds[shard - 1]?.afterSlice();
    if (isLogged) return;
    const read = kv.read(command, 0, command.length, this.nowMs, out);
    if (read !== 'done') throw new Error('a read at the applied time needs no time');
  }
}

/** Copies the request, and adds its tag if its reply is stored. */
function commandOf({ queue }: GatewayClient, request: Request): Uint8Array {
  const { commandNumber, shape, bytes, start, end } = request;
  if (queue.session === null || commandNumber === 0) return request.view().slice();
  const w = new ByteWriter(64);
  queue.session.in(0).tagOf(commandNumber, shape).appendRequest(w, bytes, start, end);
  return w.take();
}

/** The shards are created before the node's `ResultSources`. */
function openerOf(sources: () => ResultSources | undefined): StreamOpener {
  return {
    get wholeBytesMax() {
      return sources()?.wholeBytesMax ?? Infinity;
    },
    get sliceBytes() {
      return sources()?.sliceBytes ?? Infinity;
    },
    canKeep: (builtBytes, bufferBytes) => sources()?.canKeep(builtBytes, bufferBytes) ?? false,
    hasRoomFor: (bytes) => sources()?.hasRoomFor(bytes) ?? false,
    open: (source, out, builtBytes) => sources()?.open(source, out, builtBytes) ?? 0,
    close: (id) => sources()?.close(id),
  };
}
