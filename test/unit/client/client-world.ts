/**
 * A client on a fake cluster, in virtual time. Sessions and breakers are off unless a test enables them. Nodes respond
 * from one table. A test can make them reject requests, hold responses, go silent or break their streams. Every message
 * takes one millisecond each way.
 */
import { valueFormats } from '../../../src/adapters/sdk/index.js';
import { encodeUtf8, ERROR_REASONS } from '../../../src/foundation/base/index.js';
import type { ErrorReason } from '../../../src/foundation/base/index.js';
import { connectWith } from '../../../src/client/index.js';
import type { CacheClient, ConnectOptions } from '../../../src/client/index.js';
import {
  decodeEntry,
  encodeMapMessage,
  OperationKind,
  PipelineRequestReader,
  PipelineResponseWriter,
} from '../../../src/foundation/cache-codec/index.js';
import type { MapMessage } from '../../../src/foundation/cache-codec/index.js';
import type { ClientStreamHandler, ClientTransport } from '../../../src/foundation/ports/index.js';
import { LoopWorld } from '../../support/loop/world.js';

const WIRE_MS = 1;
const decoder = new TextDecoder();

export interface SeenOperation {
  readonly id: number;
  readonly kind: OperationKind;
  readonly key: string;
  readonly value: string;
  readonly delta: number | bigint;
  readonly expectedVersion: number;
  readonly condition: number;
  readonly withMeta: boolean;
  readonly expiryMs: number;
  /** The zero-based index of the message that carried the operation to this node. */
  readonly message: number;
  readonly deadlineMs: number;
  readonly consistency: number;
  readonly maxStalenessMs: number;
  /** The session as SESSION/SEQUENCE, or empty if there is none. */
  readonly session: string;
  readonly lowestPending: number;
  readonly shard: number;
  readonly isResolve: boolean;
}

export interface Rejection {
  readonly reason: ErrorReason;
  readonly leaderNode?: number;
  readonly retryAfterMs?: number;
}

interface Stored {
  readonly value: string;
  readonly version: number;
}

class FakeStream {
  isOver = false;

  constructor(
    readonly node: FakeNode,
    readonly handler: ClientStreamHandler,
    private readonly world: LoopWorld,
  ) {}

  tell(run: (handler: ClientStreamHandler) => void): void {
    this.world.loop.schedule(0, WIRE_MS, () => {
      if (!this.isOver) run(this.handler);
    });
  }

  end(message: string): void {
    this.tell((handler) => {
      this.isOver = true;
      handler.onEnd({ code: 'UNAVAILABLE', message });
    });
  }
}

export class FakeNode {
  isUp = true;
  /** Accepts connections and operations but never responds. */
  isSilent = false;
  /** Responses are held until `release`. */
  holds = false;
  /** `write` reports that the stream is full. */
  isFull = false;
  mapVersion = 0;
  reject: (operation: SeenOperation) => Rejection | null = () => null;
  /** Selects operations that never get a response. */
  ignores: (operation: SeenOperation) => boolean = () => false;
  hints: { shard: number; node: number; term: number }[] = [];
  readonly seen: SeenOperation[] = [];
  messages = 0;
  pipelines = 0;
  readonly streams = new Set<FakeStream>();
  readonly watchers = new Set<FakeStream>();
  private held: (() => void)[] = [];

  constructor(
    readonly address: string,
    private readonly cluster: FakeCluster,
  ) {}

  keysSeen(): string[] {
    return this.seen.map(({ key }) => key);
  }

  take(stream: FakeStream, bytes: Uint8Array): void {
    const reader = new PipelineRequestReader().reset(bytes);
    const message = this.messages++;
    const operations: SeenOperation[] = [];
    while (reader.next()) {
      operations.push({
        id: reader.id,
        kind: reader.kind,
        key: decoder.decode(bytes.subarray(reader.keyStart, reader.keyEnd)),
        // The envelope is removed, so that tests can match on a string of digits.
        value: decoder.decode(decodeEntry(bytes.subarray(reader.valueStart, reader.valueEnd)).payload),
        delta: reader.delta,
        expectedVersion: reader.expectedVersion,
        condition: reader.condition,
        withMeta: reader.withMeta,
        expiryMs: reader.expiryMs,
        message,
        deadlineMs: reader.header.deadlineMs,
        consistency: reader.header.consistency,
        maxStalenessMs: reader.header.maxStalenessMs,
        session: reader.sequence === 0 ? '' : `${reader.header.session}/${reader.sequence}`,
        lowestPending: reader.lowestPending,
        shard: reader.shard,
        isResolve: reader.isResolve,
      });
    }
    this.seen.push(...operations);
    if (this.isSilent) return;
    const grants = reader.header.wantSession && this.cluster.grants;
    if (reader.header.wantSession && reader.count === 0) this.messages--;
    const reply = (): void => this.reply(stream, operations, grants);
    if (this.holds) this.held.push(reply);
    else reply();
  }

  /** Runs the held operations and stops holding new ones. */
  release(): void {
    this.holds = false;
    for (const reply of this.held.splice(0)) reply();
  }

  breakStreams(): void {
    for (const stream of [...this.streams, ...this.watchers]) stream.end('connection reset');
    this.streams.clear();
    this.watchers.clear();
    this.held = [];
  }

  crash(): void {
    this.isUp = false;
    this.breakStreams();
  }

  drain(): void {
    this.isFull = false;
    for (const stream of this.streams) stream.tell((handler) => handler.onDrain());
  }

  private reply(stream: FakeStream, operations: readonly SeenOperation[], grants: boolean): void {
    const writer = new PipelineResponseWriter();
    writer.begin();
    for (const operation of operations) {
      if (this.ignores(operation)) continue;
      const rejection = this.reject(operation);
      if (rejection === null) this.cluster.applyOnce(writer, operation);
      else {
        const { number } = ERROR_REASONS[rejection.reason];
        const { leaderNode = 0, retryAfterMs = 0 } = rejection;
        writer.error(
          operation.id,
          number,
          `rejected: ${rejection.reason}`,
          1,
          leaderNode,
          '',
          0,
          retryAfterMs,
        );
      }
    }
    for (const { shard, node, term } of this.hints) writer.hint(shard, node, term);
    const bytes = writer.finish(this.mapVersion, grants ? this.cluster.grant() : null);
    stream.tell((handler) => handler.onMessage(bytes));
  }
}

export class FakeCluster {
  readonly nodes: readonly FakeNode[];
  readonly store = new Map<string, Stored>();
  /** Writes in the order in which they took effect. */
  readonly applied: SeenOperation[] = [];
  map: MapMessage;
  private version = 0;
  /** Additional node addresses that aren't in the map. */
  readonly outsideAddresses = new Map<string, FakeNode>();
  /** Whether a connection to an address in the map succeeds, is refused, or hangs. */
  advertised: 'reachable' | 'rejected' | 'lost' = 'reachable';
  /** Whether sessions are granted. */
  grants = true;
  lifetimeMs = 600_000;
  granted = 0;
  /** Functions that replay earlier responses, by session and sequence number. */
  private readonly replied = new Map<string, (writer: PipelineResponseWriter, id: number) => void>();

  constructor(
    readonly world: LoopWorld,
    nodeCount = 3,
  ) {
    this.nodes = Array.from({ length: nodeCount }, (_, i) => new FakeNode(`node${i + 1}:7400`, this));
    this.map = this.mapOf(1, 1, [1, 2, 3]);
  }

  node(id: number): FakeNode {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }

  /** Builds a map with one shard per given leader. The shards have equal slot ranges. */
  mapOf(version: number, term: number, leaders: readonly number[], clusterId = 'cluster-1'): MapMessage {
    const size = Math.ceil(16_384 / leaders.length);
    return {
      clusterId,
      version,
      placements: [],
      nodes: this.nodes.map(({ address }, i) => ({
        id: i + 1,
        grpc: address,
        resp: '',
        respMoved: '',
        zone: '',
      })),
      shards: leaders.map((leader, i) => ({
        id: i + 1,
        firstSlot: i * size,
        lastSlot: Math.min(16_384, (i + 1) * size) - 1,
        nodes: this.nodes.map((_, n) => n + 1),
        leader,
        term,
      })),
    };
  }

  /** Notifies every watcher. */
  publish(map: MapMessage): void {
    this.map = map;
    for (const node of this.nodes) {
      for (const watcher of node.watchers) this.tellMap(watcher, map);
    }
  }

  tellMap(watcher: FakeStream, map: MapMessage): void {
    watcher.tell((handler) => handler.onMessage(encodeMapMessage(map)));
  }

  grant(): { session: number; grantedMs: number; lifetimeMs: number; routingVersion: number } {
    return { session: ++this.granted, grantedMs: 1, lifetimeMs: this.lifetimeMs, routingVersion: 0 };
  }

  /** Like a shard, replays the response to an operation that is retried in its session. */
  applyOnce(writer: PipelineResponseWriter, operation: SeenOperation): void {
    const known = this.replied.get(operation.session);
    if (known !== undefined) return known(writer, operation.id);
    if (operation.isResolve)
      return writer.error(operation.id, ERROR_REASONS.NOT_APPLIED.number, '', 1, 0, '', 0, 0);
    const { result } = writer;
    if (operation.session !== '') {
      writer.result = (_id, ...rest): void => {
        this.replied.set(operation.session, (later, id) => later.result(id, ...rest));
        result.call(writer, operation.id, ...rest);
      };
    }
    this.apply(writer, operation);
    writer.result = result;
  }

  private apply(writer: PipelineResponseWriter, operation: SeenOperation): void {
    const { id, key, kind, value } = operation;
    const present = this.store.get(key);
    const put = (next: string): number => {
      this.applied.push(operation);
      this.store.set(key, { value: next, version: ++this.version });
      return this.version;
    };
    const result = (
      found: boolean,
      applied: boolean,
      bytes: string | null,
      version: number,
      number: number | bigint | null = null,
    ): void => {
      const encoded = bytes === null ? null : encodeUtf8(bytes);
      writer.result(id, found, applied, encoded, 0, encoded?.length ?? 0, version, number, 0);
    };
    switch (kind) {
      case OperationKind.get:
        result(present !== undefined, false, present?.value ?? null, present?.version ?? 0);
        return;
      case OperationKind.set: {
        const holds = operation.condition === 0 || (operation.condition === 1) === (present === undefined);
        result(present !== undefined, holds, null, holds ? put(value) : (present?.version ?? 0));
        return;
      }
      case OperationKind.compareAndSet: {
        const holds = operation.expectedVersion === (present?.version ?? 0);
        result(present !== undefined, holds, null, holds ? put(value) : (present?.version ?? 0));
        return;
      }
      case OperationKind.increment: {
        const sum = Number(present?.value ?? 0) + Number(operation.delta);
        result(present !== undefined, true, null, put(String(sum)), sum);
        return;
      }
      case OperationKind.delete:
      case OperationKind.compareAndDelete:
        if (present !== undefined) this.applied.push(operation);
        this.store.delete(key);
        result(present !== undefined, present !== undefined, null, 0);
        return;
      case OperationKind.transaction:
        writer.resultOfShard(id, kind, true, new Uint8Array(0));
        return;
      case OperationKind.touch:
      case OperationKind.persist:
      case OperationKind.scan:
      case OperationKind.clear:
      case OperationKind.call:
      case OperationKind.none:
        result(present !== undefined, present !== undefined, null, present?.version ?? 0);
    }
  }

  readonly transport: ClientTransport = {
    openPipeline: (address, handler) => {
      const node = this.at(address);
      const stream = new FakeStream(node, handler, this.world);
      const isReachable = this.advertised === 'reachable' || this.outsideAddresses.has(address);
      if (!isReachable && this.advertised === 'lost') {
        return { write: () => true, close: () => void (stream.isOver = true) };
      }
      if (!node.isUp || !isReachable) stream.end('connection refused');
      else {
        node.pipelines++;
        node.streams.add(stream);
        stream.tell(() => handler.onOpen());
      }
      return {
        write: (bytes) => {
          this.world.loop.schedule(0, WIRE_MS, () => {
            if (!stream.isOver && node.isUp) node.take(stream, bytes);
          });
          return !node.isFull;
        },
        close: () => {
          stream.isOver = true;
          node.streams.delete(stream);
        },
      };
    },
    openWatch: () => {
      throw new Error('these nodes have no watches: test/sim/sdk has real ones');
    },
    watchShardMap: (address, handler) => {
      const node = this.at(address);
      const stream = new FakeStream(node, handler, this.world);
      const isReachable = this.advertised === 'reachable' || this.outsideAddresses.has(address);
      if (!isReachable && this.advertised === 'lost') {
        return { write: () => true, close: () => void (stream.isOver = true) };
      }
      if (!node.isUp || !isReachable) stream.end('connection refused');
      else {
        node.watchers.add(stream);
        if (!node.isSilent) this.tellMap(stream, this.map);
      }
      return {
        close: () => {
          stream.isOver = true;
          node.watchers.delete(stream);
        },
      };
    },
    close: () => undefined,
  };

  private at(address: string): FakeNode {
    const node =
      this.outsideAddresses.get(address) ?? this.nodes.find((candidate) => candidate.address === address);
    if (node === undefined) throw new Error(`nobody is at ${address}`);
    return node;
  }
}

/** The current state of a promise. */
export class Outcome<T> {
  state: 'pending' | 'ok' | 'failed' = 'pending';
  value: T | undefined;
  error: unknown;

  constructor(promise: Promise<T>) {
    promise.then(
      (value) => {
        this.state = 'ok';
        this.value = value;
      },
      (error: unknown) => {
        this.state = 'failed';
        this.error = error;
      },
    );
  }

  /** The error code, or the state if there is no error. */
  get code(): string {
    return this.state === 'failed' ? String((this.error as { code?: unknown }).code) : this.state;
  }
}

export class ClientWorld {
  readonly world: LoopWorld;
  readonly cluster: FakeCluster;

  constructor(seed = 1, nodeCount = 3) {
    this.world = new LoopWorld(seed);
    this.cluster = new FakeCluster(this.world, nodeCount);
  }

  connect(options: Partial<ConnectOptions> = {}): Outcome<CacheClient> {
    const { clock, timers, entropy } = this.world;
    return new Outcome(
      connectWith(
        { clock, timers, entropy, transport: this.cluster.transport, formats: valueFormats, tracer: null },
        {
          endpoints: this.cluster.nodes.map(({ address }) => address),
          sessions: false,
          breaker: false,
          ...options,
        },
      ),
    );
  }

  async client(options: Partial<ConnectOptions> = {}): Promise<CacheClient> {
    const outcome = this.connect(options);
    await this.run(20);
    if (outcome.value === undefined) throw new Error(`not connected: ${String(outcome.error)}`);
    return outcome.value;
  }

  /** Advances virtual time, then lets the handlers of settled promises run. */
  async run(ms: number): Promise<void> {
    this.world.run(ms);
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Tracks a promise's state. */
export function outcomeOf<T>(promise: Promise<T>): Outcome<T> {
  return new Outcome(promise);
}
