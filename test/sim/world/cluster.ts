/**
 * Runs complete nodes in one process, as `createNode` wires them, over simulated ports. A machine is a disk, clocks and
 * an address, all of which survive node restarts. A life is one run of a node, from start to exit. Each life has its
 * own owner in the loop, so a crash cancels its timers, completions and streams at once.
 *
 * A node's `fatal` ends its life, as it would end a process. It also fails the run unless a disk fault was injected. A
 * broken invariant (an exception thrown by an event) always fails the run. A machine with a corrupt disk may stay down
 * permanently.
 */
import { crc32, createSha1 } from '../../../src/adapters/hashes.js';
import {
  ClientMemory,
  InputBudget,
  MetricsRegistry,
  must,
  type FatalReason,
  type GroupId,
  type NodeId,
  type Prng,
} from '../../../src/foundation/base/index.js';
import type { FeedLimits, Kv, KvOptions } from '../../../src/shard/kv/index.js';
import type { Node } from '../../../src/server/node/api.js';
import type { NodeStatus } from '../../../src/cluster/membership/node-status.js';
import type {
  ControlClient,
  ControlFailure,
  ControlMethod,
  ControlMethods,
  InitRequest,
  LogFields,
  NodePorts,
  ProcessStats,
  ReplicaObserver,
} from '../../../src/foundation/ports/index.js';
import type { Raft } from '../../../src/replication/raft/index.js';
import {
  copySettings,
  nodeSettingsSchema,
  type NodeSettings,
} from '../../../src/foundation/settings/index.js';
import type { ClusterTruth } from '../checks/cluster-truth.js';
import { SimColdDisk } from './cold-disk.js';
import { SIM_LOG_SIZES, SimDisk } from './disk.js';
import { WORLD, type Owner, type SimLoop } from './loop.js';
import { pageOf } from './metrics-page.js';
import type { SimNetwork } from './network.js';
import { KeptLog, NodeClock, NodeTimers, plainCompressor, SeededEntropy } from './ports.js';
import { FakeHasher, MemoryAuditFiles } from '../../support/access.js';
import { encryptionWith } from '../../support/encryption.js';

/** The per-node limit for partially received commands. */
const INPUT_BYTES_MAX = 8 * 1024 * 1024;

/** All nodes share one process, so a node has no process statistics of its own. */
const SIMULATED_PROCESS: ProcessStats = {
  processId: 1,
  operatingSystem: 'simulated',
  userCpuSeconds: 0,
  systemCpuSeconds: 0,
  residentBytes: 0,
  residentBytesMax: 0,
  executable: '',
  machineMemoryBytes: 0,
};

export type CrashKind = 'kill' | 'power';

/** Creates the node under test, and reports every consensus core and state machine that it builds. */
export type CreateSimNode = (
  ports: NodePorts,
  settings: NodeSettings,
  onRaft: (raft: Raft) => void,
  onKv: (kv: Kv) => void,
  kvOptions?: Partial<KvOptions>,
) => Node;

export interface ClusterOptions {
  /** Default: 2 s. */
  readonly requestTimeoutMs?: number | undefined;
  readonly nodes: number;
  readonly shards: number;
  readonly replicas: number;
  /** The number of zones, which the machines are put in by turns. By default, they have no labels. */
  readonly zones?: number | undefined;
  readonly checkpointEntries: number;
  readonly checkpointBytes: number;
  readonly inflightBytesMax: number;
  /** Per-node limits, which may be smaller than the settings schema allows. */
  readonly memory?: { readonly bytesMax: number; readonly itemsMax: number } | null;
  /** Prints log lines as they are written. If null, only the last lines are kept. */
  readonly print: ((line: string) => void) | null;
  /** How leaders confirm reads. Random by default. */
  readonly reads?: 'lease' | 'quorum';
  /** Each node's Redis listeners besides the first, as in `--resp` but without the host. */
  readonly moreListeners?: readonly string[] | undefined;
  /** If false, client writes aren't fsynced. */
  readonly sync?: boolean;
  /** With `changing`, about every other start of a node turns encryption on or rotates the master key. */
  readonly encryption?: 'on' | 'changing';
  /** See `LogSizes`. */
  readonly valueFileBytesMin?: number;
  /** See the internal setting. By default nothing is compressed, so that a value takes the memory and time of its length. */
  readonly compressedBytesMin?: number;
  /** The change feed window. Random for each node by default. */
  readonly feed?: FeedLimits | undefined;
}

/** Records that rare paths were taken (marks.ts). */
export interface ClusterMarks {
  onRaft(raft: Raft): void;
  /** Called at the end of a life. */
  onMetrics(metrics: MetricsRegistry): void;
  onFatal(cause: unknown): void;
  /** A node exited because it was removed. */
  onRemoved(): void;
  onLogLine(event: string, fields: LogFields): void;
}

/** Change feed windows. Some are so short that readers often fall behind them. */
const FEEDS = [
  { bytesMax: 4096, eventsMax: 20 },
  { bytesMax: 8192, eventsMax: 1000 },
  { bytesMax: 1024 * 1024, eventsMax: 32_768 },
];

/** How long a graceful shutdown may take before the node counts as hung. */
const STOP_MS_MAX = 30_000;

/** How soon a supervisor restarts a node that exited. */
const RESTART_MS = 300;
/** How long a shard may take to be verified. */
const VERIFY_MS = 5_000;
const ADMIN_MS = 5_000;

export interface Machine {
  readonly index: number;
  readonly name: string;
  disk: SimDisk;
  readonly clock: NodeClock;
  readonly log: KeptLog;
  settings: NodeSettings;
  /** Lets the node watch its memory, from its next start. */
  processMemory?: NodePorts['processMemory'];
  /** What the node's resolver reports. The simulated network itself has no host names. */
  dnsProblems?: ReturnType<NonNullable<NodePorts['dnsProblems']>>;
  /** The numbers of the master keys for the next start. After a successful start, only the first one is kept. */
  masterKeys: number[];
  /** The node's current life, or null while it is down. */
  life: {
    readonly owner: Owner;
    readonly node: Node;
    readonly metrics: MetricsRegistry;
    /** The state machines' memory belongs to the simulator's process, which outlives the simulated node. */
    readonly kvs: readonly Kv[];
  } | null;
  lives: number;
  /** The node's id, or 0 until the machine is a member. */
  nodeId: NodeId;
  /** Pending injected disk faults that will make this machine's node exit. */
  faultsDue: number;
  /** How often the disk was full. After the first time, the node is allowed to exit for that reason. */
  fullCount: number;
  /** The disk lost or corrupted data, so its replicas may be suspect and its node may refuse to run. */
  isDamaged: boolean;
  /** The machine stays down permanently. */
  isLeftOut: boolean;
  /** The name of the error with which the node last exited, or '' if there is none. */
  endedBy: string;
  /** The consensus cores of the current life. */
  rafts: Raft[];
}

/** Storage errors that a restart can't fix. */
const BEYOND_REPAIR: ReadonlySet<string> = new Set([
  'LOG_MISSING',
  'CORRUPT_NODE_RECORD',
  'UNKNOWN_FORMAT',
  // The disk lost the number of the last start, with no other visible loss.
  'OLD_DATA_DIRECTORY',
]);

export class SimCluster {
  readonly auditFiles = new MemoryAuditFiles();
  readonly machines: Machine[] = [];
  crashes = 0;
  checkpoints = 0;
  quiesces = 0;
  /** A failure that a node itself detected, which fails the run. */
  failure: string | null = null;
  /** Called once a process has ended without shutting down. */
  onCrash: (() => void) | null = null;
  /** Called before a node restarts. */
  onRestart: ((node: NodeId) => void) | null = null;
  /** Whether the node was permanently removed. If so, it must exit, and its machine rejoins with an empty disk. */
  wasRemoved: ((node: NodeId) => boolean) | null = null;
  /** Receives the events that count as coverage marks. */
  marks: ClusterMarks | null = null;
  /** The meta group's state. Without it, the initial shards are assumed. */
  truth: Pick<ClusterTruth, 'state' | 'highestGroup'> | null = null;
  private wasReaddressed = false;
  /** Ids of nodes whose disks lost their identity, so that their machines rejoined as new nodes. */
  private readonly forgotten = new Set<NodeId>();
  private readonly control: ControlClient;

  constructor(
    private readonly loop: SimLoop,
    private readonly network: SimNetwork,
    private readonly prng: Prng,
    private readonly createNode: CreateSimNode,
    private readonly observer: ReplicaObserver,
    readonly options: ClusterOptions,
  ) {
    this.control = network.control(loop.owner()).client;
    for (let i = 0; i < options.nodes; i++) this.machines.push(this.machine(i));
  }

  /** The median wall clock. Client machines use the same time service. */
  usualWallMs(): number {
    const all = this.machines.map(({ clock }) => clock.wallMs()).sort((a, b) => a - b);
    return all[all.length >> 1] as number;
  }

  /** The shard ids in ascending order, including shards without slots. */
  get shardIds(): GroupId[] {
    const shards = this.truth?.state?.shards ?? [];
    if (shards.length > 0) return shards.map(({ id }) => id);
    return Array.from({ length: this.options.shards }, (_, i) => i + 1);
  }

  /** The highest group id, including retired shards. */
  get highestGroup(): GroupId {
    return Math.max(this.options.shards, this.truth?.highestGroup ?? 0);
  }

  /** RESP addresses of all machines, up or down. */
  get addresses(): string[] {
    return this.machines.flatMap((m) => m.settings.resp[0]?.address ?? []);
  }

  start(machine: Machine): void {
    if (machine.life !== null || machine.isLeftOut) return;
    const { loop, network } = this;
    // A node that starts from scratch, or may have to, is given current addresses.
    if (this.wasReaddressed && (machine.nodeId === 0 || machine.isDamaged))
      this.setSeeds(
        machine,
        this.machines.filter((other) => other !== machine),
      );
    const owner = loop.owner();
    const control = network.control(owner);
    const life = machine.lives++;
    if (machine.nodeId !== 0) this.onRestart?.(machine.nodeId);
    loop.note(`start ${machine.name} ${life}`);
    if (this.options.encryption === 'changing' && this.prng.stream(`key ${machine.name} ${life}`).chance(0.5))
      machine.masterKeys = [life + 1, ...machine.masterKeys];
    const rafts: Raft[] = [];
    const kvs: Kv[] = [];
    const metrics = new MetricsRegistry();
    const timers = new NodeTimers(loop, owner, machine.clock, `timer ${machine.name}`);
    const after = (ms: number, run: () => void): void => void timers.after(ms, run);
    const input = new InputBudget(INPUT_BYTES_MAX, after);
    const node = this.createNode(
      {
        clock: machine.clock,
        timers,
        entropy: new SeededEntropy(this.prng.stream(`entropy ${machine.name} ${life}`)),
        logger: machine.log.logger(),
        metrics,
        input,
        clientMemory: new ClientMemory(Infinity, input, after),
        openStore: machine.disk.openStore(owner),
        logSizes: { ...SIM_LOG_SIZES, valueFileBytesMin: this.options.valueFileBytesMin ?? Infinity },
        openColdDisk: () =>
          new SimColdDisk(timers, this.prng.stream(`cold ${machine.name} ${machine.lives}`)),
        files: machine.disk.files(owner),
        encryption: encryptionWith(machine.masterKeys, timers),
        readMachineFile: (path, done) => machine.disk.files(owner).readAll(path, done),
        crc32,
        createSha1,
        compressor: plainCompressor,
        peers: network.peers(owner),
        streams: network.streams(owner),
        http: network.http(owner),
        rpcServer: control.server,
        authenticator: null,
        dnsProblems: () => machine.dnsProblems ?? [],
        nodeCallServer: control.nodeCalls,
        controlClient: control.client,
        renderMetrics: (done) => done(pageOf(metrics), 'text/plain'),
        allowLists: { set: () => undefined },
        passwords: new FakeHasher(timers),
        auditFiles: this.auditFiles,
        readProcess: () => SIMULATED_PROCESS,
        processMemory: machine.processMemory,
        fatal: (reason, message, cause) => this.onFatal(machine, owner, reason, message, cause),
        observer: this.observer,
      },
      copySettings(machine.settings),
      (raft) => {
        rafts.push(raft);
        this.marks?.onRaft(raft);
      },
      (kv) => kvs.push(kv),
    );
    machine.rafts = rafts;
    machine.life = { owner, node, metrics, kvs };
    node.start((error) => {
      if (error !== null) this.onFatal(machine, owner, 'internal', 'the node did not start', error);
      else machine.masterKeys = machine.masterKeys.slice(0, 1);
    });
  }

  /** Starts a new machine that joins the cluster. If `gone` is given, the new machine reuses its addresses. */
  add(gone: Machine | null = null): Machine {
    const machine = this.machine(this.machines.length, gone?.settings);
    this.machines.push(machine);
    this.start(machine);
    return machine;
  }

  /** Moves a stopped machine's disk into a new machine with its own addresses. The caller starts it. */
  moveDisk({ disk, clock, nodeId, lives, masterKeys }: Machine): Machine {
    const machine = { ...this.machine(this.machines.length), disk, clock, nodeId, lives, masterKeys };
    this.machines.push(machine);
    return machine;
  }

  /** Changes the node's listen addresses from its next start. Its `--join` list isn't updated. */
  readdress(machine: Machine, { grpc, peer }: Pick<NodeSettings, 'grpc' | 'peer'>): void {
    this.loop.note(`readdress ${machine.name} ${grpc} ${peer}`);
    this.wasReaddressed = true;
    machine.settings = { ...machine.settings, grpc, peer };
  }

  /** Sets the node's `--join` list to the current addresses of these machines, from its next start. */
  setSeeds(machine: Machine, seeds: readonly Machine[]): void {
    machine.settings = { ...machine.settings, join: seeds.map(({ settings }) => settings.grpc) };
  }

  /** The names by which clients find the nodes' gRPC listeners, even after their addresses change. */
  get clientNames(): string[] {
    return this.machines.map(({ name }) => `${name}.clients:7600`);
  }

  /** Resolves a name to its current address. */
  resolve(address: string): string {
    return this.machines.find(({ name }) => address === `${name}.clients:7600`)?.settings.grpc ?? address;
  }

  /** Makes a control call from outside the cluster, as an administrator would. */
  call<M extends ControlMethod>(
    machine: Machine,
    method: M,
    request: ControlMethods[M]['request'],
    done: (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null) => void,
  ): void {
    this.control.call(machine.settings.grpc, method, request, ADMIN_MS, done);
  }

  crash(machine: Machine, kind: CrashKind): void {
    if (machine.life === null) return;
    this.crashes++;
    this.loop.note(`crash ${machine.name} ${kind}`);
    machine.log.add('world', kind === 'kill' ? 'killed' : 'power lost', {});
    this.end(machine, kind);
  }

  /** Pauses the process until `resume`. Its clocks keep running, and incoming messages are queued. */
  pause(machine: Machine): void {
    if (machine.life === null) return;
    this.loop.note(`pause ${machine.name}`);
    machine.log.add('world', 'stands still', {});
    this.loop.pause(machine.life.owner);
  }

  resume(machine: Machine): void {
    if (machine.life === null || !this.loop.isPaused(machine.life.owner)) return;
    this.loop.note(`resume ${machine.name}`);
    machine.log.add('world', 'goes on', {});
    this.loop.resume(machine.life.owner);
  }

  /** Takes the machine out permanently. */
  leaveOut(machine: Machine): void {
    machine.isLeftOut = true;
    this.crash(machine, 'power');
  }

  /** Shuts the node down gracefully, as SIGTERM does. Calls `done` when the process would exit. */
  stop(machine: Machine, done: () => void): void {
    const life = machine.life;
    if (life === null) {
      done();
      return;
    }
    this.resume(machine);
    this.loop.note(`stop ${machine.name}`);
    machine.log.add('world', 'asked to stop', {});
    const tooLate = this.loop.schedule(WORLD, STOP_MS_MAX, () => {
      if (machine.life === life) this.failure ??= `${machine.name} did not stop in ${STOP_MS_MAX} ms`;
    });
    life.node.stop(() => {
      tooLate();
      if (machine.life === life) this.end(machine, 'stop');
      done();
    });
  }

  /** Creates the cluster through the control call, retrying until it exists. */
  init(done: () => void): void {
    const request: InitRequest = {
      shards: this.options.shards,
      replicas: this.options.replicas,
      waitMs: 5_000,
      allowFewer: false,
    };
    const address = must(this.machines[0], 'first machine').settings.grpc;
    this.control.call(address, 'init', request, 10_000, (failure) => {
      if (failure !== null && failure.code !== 'ALREADY_INITIALIZED')
        this.loop.schedule(WORLD, 100, () => this.init(done));
      // With a budget of only a few items, writes would soon be rejected without eviction.
      else if (this.options.memory) this.set('eviction.policy', 'lfu', done);
      else done();
    });
  }

  /** Changes a cluster setting, retrying until it succeeds. */
  set(name: string, value: string, done: () => void): void {
    const machine = this.machines.find(({ isLeftOut }) => !isLeftOut);
    const address = must(machine, 'first machine').settings.grpc;
    const request = { action: 'set', name, value } as const;
    this.control.call(address, 'config', request, ADMIN_MS, (failure) => {
      if (failure === null) done();
      else this.loop.schedule(WORLD, 100, () => this.set(name, value, done));
    });
  }

  /** Requests a leadership transfer through the control call, and ignores the outcome. It waits for no election. */
  transfer(machine: Machine, group: GroupId, node: NodeId): void {
    const request = { group, node, forwarded: false };
    this.control.call(machine.settings.grpc, 'transfer', request, 100, () => undefined);
  }

  /** Runs `quorate shard verify` through one node, as an operator would. */
  verify(
    machine: Machine,
    group: GroupId,
    done: (failure: ControlFailure | null, verified: ControlMethods['verify']['response'] | null) => void,
  ): void {
    const request = { group, timeoutMs: VERIFY_MS };
    this.control.call(machine.settings.grpc, 'verify', request, VERIFY_MS + 2_000, done);
  }

  /** The status that the node reports, or null while it is down. */
  status(machine: Machine): NodeStatus | null {
    const status = machine.life?.node.status() ?? null;
    if (status !== null && status.nodeId !== 0 && status.nodeId !== machine.nodeId) {
      if (machine.nodeId !== 0) this.forgotten.add(machine.nodeId);
      machine.nodeId = status.nodeId;
    }
    return status;
  }

  get ready(): boolean {
    return this.machines.every((m) => m.isLeftOut || this.status(m)?.ready === true);
  }

  /** Machines that consider themselves the group's leader. There can be several after a partition. */
  leaders(group: number): Machine[] {
    return this.machines.filter((m) =>
      this.status(m)?.replicas.some((r) => r.group === group && r.role === 'leader'),
    );
  }

  ofNode(node: NodeId): Machine | null {
    return this.machines.find((m) => m.nodeId === node) ?? null;
  }

  /** Whether the node is permanently down, because its machine was taken out or rejoined as a new node. */
  isGone(node: NodeId): boolean {
    return this.forgotten.has(node) || this.ofNode(node)?.isLeftOut === true;
  }

  /** Counts what the running nodes did, and frees their memory. */
  endRun(): void {
    for (const { life } of this.machines) {
      if (life === null) continue;
      this.countLife(life);
      for (const kv of life.kvs) kv.close();
    }
  }

  private countLife(life: NonNullable<Machine['life']>): void {
    this.checkpoints += life.node.status().checkpointsWritten;
    this.quiesces += life.metrics.counter('raft_quiesces_total', '').value;
    this.marks?.onMetrics(life.metrics);
  }

  private end(machine: Machine, kind: CrashKind | 'stop'): void {
    const life = must(machine.life, 'life');
    const { owner } = life;
    this.countLife(life);
    // A node that exits in the middle of a turn still finishes that turn here, and needs its state for it.
    this.loop.schedule(WORLD, 0, () => {
      for (const kv of life.kvs) kv.close();
      if (kind !== 'stop') this.onCrash?.();
    });
    machine.life = null;
    machine.rafts = [];
    this.loop.kill(owner);
    this.network.nodeDown(owner);
    if (kind === 'power') machine.disk.crash();
    else machine.disk.processCrash();
  }

  private onFatal(
    machine: Machine,
    owner: Owner,
    reason: FatalReason,
    message: string,
    cause: unknown,
  ): void {
    this.loop.note(`fatal ${machine.name} ${reason}`);
    machine.log.add('world', 'fatal', { reason, message, cause: cause ?? null });
    machine.endedBy = codeOf(cause);
    if (machine.life?.owner === owner) this.end(machine, 'kill');
    if (
      this.wasRemoved?.(machine.nodeId) === true &&
      (reason === 'removed' || codeOf(cause) === 'NODE_REMOVED')
    ) {
      this.marks?.onRemoved();
      this.renew(machine);
      return;
    }
    if (!this.mayBeMissed(machine, reason, cause)) {
      this.failure ??= `${machine.name} ended itself: ${reason}: ${message} (${String(cause)})`;
      return;
    }
    this.crashes++;
    this.marks?.onFatal(cause);
    if (machine.isDamaged && BEYOND_REPAIR.has(codeOf(cause))) machine.isLeftOut = true;
    else this.loop.schedule(WORLD, RESTART_MS, () => this.start(machine));
  }

  private renew(machine: Machine): void {
    const name = `disk ${machine.name}`;
    machine.disk = new SimDisk(this.loop, this.prng.stream(`${name} ${machine.lives}`), { name });
    machine.isDamaged = false;
    machine.fullCount = 0;
    this.forgotten.add(machine.nodeId);
    machine.nodeId = 0;
    this.loop.schedule(WORLD, RESTART_MS, () => this.start(machine));
  }

  /** Whether an injected disk fault explains the node's exit. */
  private mayBeMissed(machine: Machine, reason: FatalReason, cause: unknown): boolean {
    if (machine.isDamaged && (reason === 'disk' || isStorageError(cause) || BEYOND_REPAIR.has(codeOf(cause))))
      return true;
    // The directory was removed while the node was opening it, so this start had to fail.
    if (machine.isDamaged && codeOf(cause) === 'ENOENT') return true;
    if (reason !== 'disk' && !isDiskError(cause)) return false;
    if (machine.fullCount > 0 && codeOf(cause) === 'ENOSPC') return true;
    if (machine.faultsDue === 0) return false;
    machine.faultsDue--;
    return true;
  }

  private machine(index: number, settings: NodeSettings | null = null): Machine {
    const { loop, prng, options } = this;
    const name = `n${index + 1}`;
    const clocks = prng.stream(`clock ${name}`);
    const address = (i: number, port: number): string => `n${i + 1}:${port}`;
    const others = Array.from({ length: options.nodes }, (_, i) => i).filter((i) => i !== index);
    const feed = options.feed ?? prng.stream(`feed ${name}`).pick(FEEDS);
    return {
      index,
      name,
      disk: new SimDisk(loop, prng.stream(`disk ${name}`), { name: `disk ${name}` }),
      // Real clocks drift by tens of ppm. 1,000 ppm makes drift visible in a run of a few seconds.
      clock: new NodeClock(loop, 1 + (clocks.unit() - 0.5) * 0.002, clocks.below(1_000_000)),
      log: new KeptLog(loop, name, options.print, (event, fields) => this.marks?.onLogLine(event, fields)),
      settings:
        settings ??
        withMemory(options, {
          data: '/data',
          grpc: address(index, 7600),
          peer: address(index, 7650),
          resp: [address(index, 7379), ...(options.moreListeners ?? []).map((rest) => `${name}:${rest}`)],
          http: address(index, 7700),
          join: others.map((i) => address(i, 7600)),
          ...(options.zones === undefined ? null : { label: [`zone=z${(index % options.zones) + 1}`] }),
          insecure: true,
          logLevel: 'debug',
          // The whole cluster uses the same random choice.
          reads: options.reads ?? (prng.stream('reads').chance(0.5) ? 'lease' : 'quorum'),
          log: { sync: options.sync ?? true },
          feed: { bytesMax: feed.bytesMax },
          limits: { requestTimeoutMs: options.requestTimeoutMs ?? 2_000 },
          internal: {
            checkpointBytes: options.checkpointBytes,
            checkpointEntries: options.checkpointEntries,
            feedEventsMax: feed.eventsMax,
            inflightBytesMax: options.inflightBytesMax,
            compressedBytesMin: options.compressedBytesMin ?? 0,
            ballastBytes: 16 * 1024,
          },
        }),
      masterKeys: options.encryption === 'on' ? [1] : [],
      life: null,
      lives: 0,
      nodeId: 0,
      faultsDue: 0,
      fullCount: 0,
      isDamaged: false,
      isLeftOut: false,
      endedBy: '',
      rafts: [],
    };
  }
}

function withMemory({ memory }: ClusterOptions, given: Record<string, unknown>): NodeSettings {
  const settings = nodeSettingsSchema.parse(given);
  if (memory === undefined || memory === null) return settings;
  return { ...settings, memory: { max: memory.bytesMax, maxItems: memory.itemsMax } };
}

function codeOf(cause: unknown): string {
  return cause instanceof Error && 'code' in cause ? String(cause.code) : '';
}

function isStorageError(cause: unknown): boolean {
  return cause instanceof Error && cause.name === 'StorageError';
}

function isDiskError(cause: unknown): boolean {
  return cause instanceof Error && /EIO|ENOSPC|No space/.test(cause.message);
}
