/** A RESP server for tests: its streams record what is written, and the test moves the clock and runs each turn. */
import '../../../../support/checked-buffers.js';
import {
  InputBudget,
  KNOWN_VERSIONS,
  MetricsRegistry,
  Prng,
  type Counter,
} from '../../../../../src/foundation/base/index.js';
import { isRedisName, KeyObservers } from '../../../../../src/shard/kv/index.js';
import {
  COPIED_WRITE_BYTES,
  type ByteStream,
  type Clock,
  type Entropy,
  type Logger,
  type StreamHandler,
  type Timers,
} from '../../../../../src/foundation/ports/index.js';
import {
  createRespServer,
  type ConfigRow,
  type DatabaseFacts,
  type NodeFacts,
  type NodeOperations,
  type OperationDone,
  type RespLimits,
  type RespServer,
} from '../../../../../src/server/api/resp/index.js';
import { clientIdOf } from '../../../../../src/server/api/resp/client-state.js';
import type { WaitQueues } from '../../../../../src/server/gateway/blocking/wait-queues.js';
import { Interests } from '../../../../../src/cluster/bus/cluster-bus.js';
import { KeyChanges, KeyChangeStreams } from '../../../../../src/cluster/bus/key-changes.js';
import { createPubSub } from '../../../../../src/cluster/bus/create-bus.js';
import type { RespRouting } from '../../../../../src/foundation/settings/index.js';
import { LimitHits } from '../../../../../src/server/api/limit-hits.js';
import { compiledScripts } from '../../../../support/script-engine.js';
import { FakeBuses, type FakeBus } from './fake-bus.js';
import { FakeDirectory } from './fake-directory.js';
import { RecordedTrace } from '../recorded-trace.js';
import { KvGateway } from './kv-gateway.js';
import { changeTable, type AccessControl } from '../../../../../src/server/access/index.js';
import { createAccess, MemoryAuditFiles } from '../../../../support/access.js';
import { createScriptStore, emptyView } from '../script-store.js';

export class ManualTime implements Clock, Timers {
  mono = 5_000;
  onAdvance = (): void => undefined;
  private turn: (() => void)[] = [];
  private timers: { at: number; run: (() => void) | null }[] = [];

  wallMs(): number {
    return 1_700_000_000_000 + this.mono;
  }

  monoMs(): number {
    return this.mono;
  }

  soon(run: () => void): void {
    this.turn.push(run);
  }

  after(delayMs: number, run: () => void): () => void {
    const timer: { at: number; run: (() => void) | null } = { at: this.mono + delayMs, run };
    this.timers.push(timer);
    return () => {
      timer.run = null;
    };
  }

  /** Runs one event loop turn. Returns false if there was nothing to do. */
  runTurn(): boolean {
    const turn = this.turn;
    this.turn = [];
    for (const run of turn) run();
    return turn.length > 0;
  }

  advance(ms: number): void {
    this.mono += ms;
    this.onAdvance();
    const due = this.timers.filter((timer) => timer.at <= this.mono);
    this.timers = this.timers.filter((timer) => timer.at > this.mono);
    for (const timer of due) timer.run?.();
  }
}

/** Random numbers that are the same in each run. */
export class PrngEntropy implements Entropy {
  private readonly prng = new Prng(1);

  u32(): number {
    return this.prng.u32();
  }

  below(limit: number): number {
    return this.prng.below(limit);
  }

  bytes(count: number): Uint8Array {
    return Uint8Array.from({ length: count }, () => this.prng.below(256));
  }
}

/** The high-water mark of Node's streams. */
const MARK_BYTES = 16 * 1024;

/** The client's side of a stream. Accepts writes immediately unless `takes` is false. */
export class FakeStream implements ByteStream {
  remoteAddress = '127.0.0.1:50000';
  readonly localAddress = '127.0.0.1:6379';
  /** Chunks as written, one per write. */
  writes: Buffer[] = [];
  takes = true;
  paused = false;
  ended = false;
  destroyed = false;
  isLost = false;
  handler: StreamHandler | null = null;
  private waiting = 0;

  constructor(readonly id: number) {}

  write(bytes: Uint8Array): boolean {
    if (this.ended || this.destroyed) throw new Error('write after the end');
    if (this.isLost) return false;
    this.writes.push(
      bytes.length < COPIED_WRITE_BYTES
        ? Buffer.from(bytes)
        : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
    );
    if (this.takes) return true;
    this.waiting += bytes.length;
    return this.waiting <= MARK_BYTES;
  }

  bufferedBytes(): number {
    return this.waiting;
  }

  /** The client reads everything. */
  drain(): void {
    this.waiting = 0;
    this.handler?.onDrain();
  }

  pause(): void {
    this.paused = true;
  }

  resume(): void {
    this.paused = false;
  }

  end(): void {
    this.ended = true;
    if (this.takes) this.closed();
  }

  destroy(): void {
    this.destroyed = true;
    this.closed();
  }

  closed(): void {
    const handler = this.handler;
    this.handler = null;
    handler?.onClose();
  }

  /** Everything written so far, with one character per byte. */
  get text(): string {
    return Buffer.concat(this.writes).toString('latin1');
  }
}

/** The limit for partially received commands, across all connections. */
export const INPUT_BYTES_MAX = 4 * 1024 * 1024;

export const LIMITS: RespLimits = {
  valueBytesMax: 8 * 1024 * 1024,
  commandBytesMax: 64 * 1024 * 1024,
  connectionsMax: 100,
  outputBytesMax: 32 * 1024 * 1024,
  outputSoftBytesMax: 8 * 1024 * 1024,
  requestTimeoutMs: 5_000,
};

const SILENT: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => SILENT,
};

/** A fake node. Changes and checkpoints wait until the test calls `done`. */
export class FakeNode implements NodeOperations {
  readonly configuredMemoryBytesMax = 0;
  changeUsers!: NodeOperations['changeUsers'];
  readonly changes: { name: string; value: string; done: OperationDone }[] = [];
  readonly checkpoints: OperationDone[] = [];

  facts(): NodeFacts {
    return {
      version: '0.1.0',
      nodeId: 3,
      clusterId: 'c1',
      uptimeSeconds: 90_000.5,
      processStats: {
        processId: 77,
        operatingSystem: 'Linux 6.1.0 x86_64',
        userCpuSeconds: 1.5,
        systemCpuSeconds: 0.25,
        residentBytes: 300_000_000,
        residentBytesMax: 310_000_000,
        executable: '/usr/bin/node',
        machineMemoryBytes: 8 * 1024 ** 3,
      },
      memory: {
        bytesMax: 0,
        tableBytes: 3_000_000,
        tableBytesMax: 4_000_000,
        savedBytes: 700_000,
        arenas: {
          allocatedBytes: 3_200_000,
          activeBytes: 4_000_000,
          residentBytes: 6_000_000,
          isDefragmenting: true,
          movedCount: 7,
        },
        peakAtMs: 1_699_998_000_000,
        dataBytes: 1_500_000,
        policy: 'noeviction',
      },
      checkpoints: {
        isLoading: false,
        load: null,
        isWriting: false,
        written: 2,
        hasFailed: false,
        lastAtMs: 1_699_999_000_000,
        newerEntries: 12,
      },
      expiredKeys: 5,
      evictedKeys: 6,
      databases: [{ database: 0, keys: 41, expires: 3, averageTtlMs: 1000 }],
      sections: [{ name: 'Raft', rows: [['shards_led', 2]] }],
    };
  }

  syncs = true;
  /** Whether `countKeys` replies immediately. If not, the test runs the callbacks in `counts`. */
  knowsKeys = true;
  readonly counts: (() => void)[] = [];

  countKeys(done: (databases: readonly DatabaseFacts[] | null) => void): readonly DatabaseFacts[] | null {
    const { databases } = this.facts();
    if (this.knowsKeys) return databases;
    this.counts.push(() => done(databases));
    return null;
  }

  config(): readonly ConfigRow[] {
    return [
      ['maxmemory', '0'],
      ['appendonly', 'yes'],
      ['appendfsync', this.syncs ? 'always' : 'no'],
    ];
  }

  changeClusterSetting(name: string, value: string, done: OperationDone): void {
    this.changes.push({ name, value, done });
  }

  readonly slowCommands: NodeOperations['slowCommands'] = (_limit, done) => done([]);
  readonly advice: NodeOperations['advice'] = (_user, done) => done([]);

  writeCheckpoints(done: OperationDone): void {
    this.checkpoints.push(done);
  }
}

export class RespHarness {
  readonly functionView = emptyView();
  readonly time = new ManualTime();
  readonly metrics = new MetricsRegistry();
  readonly limitHits = new LimitHits(this.metrics, this.time);
  readonly entropy = new PrngEntropy();
  readonly input = new InputBudget(INPUT_BYTES_MAX, (ms, run) => void this.time.after(ms, run));
  readonly auditFiles = new MemoryAuditFiles();
  readonly access: AccessControl;
  readonly server: RespServer;
  readonly waitQueues: WaitQueues;
  readonly node = new FakeNode();
  readonly trace = new RecordedTrace();
  /** This node is node 3, unless its bus has another number. */
  readonly directory: FakeDirectory;
  /** Whether this node leads the gateway's shards. */
  leads = true;
  /** The setting for keyspace notifications. */
  keyspaceEvents = '';
  scriptsEnabled = true;
  /** A test can change these while clients are connected. */
  readonly limits = { ...LIMITS };
  readonly changes: KeyChanges;
  /** Sends the changes of the gateway's shards. */
  readonly streams: KeyChangeStreams;
  clusterVersion = KNOWN_VERSIONS.max;
  private nextId = 1;

  constructor(
    limits: Partial<RespLimits> = {},
    readonly gateway = new KvGateway(),
    bus: FakeBus = new FakeBuses().bus(3),
  ) {
    this.directory = new FakeDirectory(gateway.shardCount, bus.node);
    const interests = new Interests(bus.withTimers(this.time), this.time);
    const { directory } = this;
    this.changes = new KeyChanges({ bus, interests, directory, timers: this.time, isHeard: () => true });
    this.streams = new KeyChangeStreams({
      bus,
      interests,
      changes: this.changes,
      timers: this.time,
      replicas: () => (this.leads ? gateway.replicas() : []),
    });
    const { contacts, checks, publications, shardMessages } = createPubSub({
      nodeId: bus.node,
      bootNumber: 1,
      bus,
      interests,
      directory,
      clock: this.time,
      timers: this.time,
      replicas: () => (this.leads ? gateway.publishingReplicas : []),
      witnesses: () => bus.buses.members,
      members: () => bus.buses.members.filter((node) => node !== bus.node),
      heardAtMs: () => this.time.mono,
    });
    this.time.onAdvance = () => contacts.poll(this.time.mono);
    gateway.messageListeners.push((group, number, messages) => {
      const replica = gateway.publishingReplicas[group - 1];
      if (this.leads && replica !== undefined) shardMessages.onPublished(replica, number, messages);
    });
    const access = (this.access = createAccess(this.time, this.metrics, this.auditFiles));
    const deps = { clock: this.time, entropy: this.entropy, passwords: access.passwords, isRedisName };
    this.node.changeUsers = (change, done) =>
      changeTable(access.table, change, deps, (changed) => {
        if (changed instanceof Error) return done(changed);
        access.setTable(changed.table);
        done(null);
      });
    const { requestTimeoutMs, outputBytesMax } = { ...LIMITS, ...limits };
    const routing = gateway.createGateway(this.time, bus, {
      input: this.input,
      requestTimeoutMs,
      outputBytesMax,
    });
    this.waitQueues = routing.waitQueues;
    this.server = createRespServer({
      access,
      gateway: routing.gateway,
      directory: this.directory,
      clock: this.time,
      clusterWallMs: () => this.time.wallMs(),
      timers: this.time,
      entropy: this.entropy,
      logger: { ...SILENT, trace: this.trace },
      metrics: this.metrics,
      input: this.input,
      bus,
      interests,
      changes: this.changes,
      checks,
      publications,
      shardMessages,
      // The shards belong to the first server that uses the gateway.
      observers: gateway.observers.onScriptKey === null ? gateway.observers : new KeyObservers(),
      keyspaceEvents: () => this.keyspaceEvents,
      scriptsEnabled: () => this.scriptsEnabled,
      limits: Object.assign(this.limits, limits),
      limitHits: this.limitHits,
      scripts: createScriptStore(compiledScripts, bus, this.time, this.functionView),
      clusterVersion: () => this.clusterVersion,
      node: this.node,
      health: { whyNotReady: () => [], isAlive: () => true, isStopping: () => false },
    });
  }

  connect(takes = true, routing: RespRouting = 'forward', auth?: 'off'): FakeStream {
    const stream = new FakeStream(this.nextId++);
    stream.takes = takes;
    const handler = this.server.accept(stream, routing, auth);
    if (stream.ended && takes) handler.onClose();
    else stream.handler = handler;
    return stream;
  }

  /** What CLIENT ID returns on this stream. */
  clientId(stream: FakeStream): number {
    return clientIdOf(this.directory.nodeId, stream.id);
  }

  /** Runs turns and delivers results in the order chosen by `pick`, until the server is idle. */
  settle(pick?: (count: number) => number): void {
    let busy = true;
    while (busy) {
      busy = this.gateway.waiting.length > 0;
      this.gateway.deliverAll(pick);
      if (this.time.runTurn()) busy = true;
    }
  }

  send(stream: FakeStream, bytes: string): void {
    stream.handler?.onData(new Uint8Array(Buffer.from(bytes, 'latin1')));
  }

  /** Sends the bytes, runs the server until it is idle, and returns the new output. */
  ask(stream: FakeStream, bytes: string, pick?: (count: number) => number): string {
    const before = stream.text.length;
    this.send(stream, bytes);
    this.settle(pick);
    return stream.text.slice(before);
  }

  /** Like `ask`, but allows two seconds for password hashing and login delays. */
  askAndWait(stream: FakeStream, bytes: string): string {
    const before = stream.text.length;
    this.ask(stream, bytes);
    for (let step = 0; step < 20; step++) {
      this.time.advance(100);
      this.settle();
    }
    return stream.text.slice(before);
  }

  /** The client reads, piece by piece, until there is nothing more to read. */
  takeAll(stream: FakeStream, pick?: (count: number) => number): void {
    this.settle(pick);
    while (stream.bufferedBytes() > 0 && stream.handler !== null) {
      stream.drain();
      this.settle(pick);
    }
  }

  /** A counter's value, or 0 if it was never incremented. */
  counter(name: string, labels: Record<string, string> = {}): number {
    const family = this.metrics.list().find((f) => f.name === name);
    const cell = family?.cells.find((c) => JSON.stringify(c.labels) === JSON.stringify(labels))?.cell;
    return cell ? (cell as Counter).value : 0;
  }
}

/** A request as clients send it. */
export function multibulk(...words: (string | Uint8Array)[]): string {
  const texts = words.map((word) => (typeof word === 'string' ? word : Buffer.from(word).toString('latin1')));
  return `*${texts.length}\r\n${texts.map((text) => `$${text.length}\r\n${text}\r\n`).join('')}`;
}

/** The text in a bulk or verbatim reply. */
export function bulkText(reply: string): string {
  return reply.slice(reply.indexOf('\r\n') + 2, -2);
}
