/** A cluster whose nodes are in different zones by default, and Redis connections whose timing a test controls. */
import { must, type NodeId } from '../../../src/foundation/base/index.js';
import type { Kv } from '../../../src/shard/kv/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { Raft } from '../../../src/replication/raft/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import type { SimPeers } from '../world/network-peers.js';
import { PlainWorld } from '../worlds/plain-world.js';

export type Mode = 'quorum' | 'lease';
export const MODES: readonly Mode[] = ['quorum', 'lease'];

const IN_ZONE_MS = 0.05;
const BETWEEN_ZONES_MS = 1;
/** A round trip between a client and its node. */
export const LOCAL_MS = 2 * IN_ZONE_MS;
export const ROUND_TRIP_MS = 2 * BETWEEN_ZONES_MS;
/** The defaults of Raft's settings. */
export const TICK_MS = 50;
export const PROMISE_MS = 6 * TICK_MS;

interface Options {
  readonly shards?: number;
  readonly nodes?: number;
  readonly replicas?: number;
  /** The nodes are put in this many zones by turns. */
  readonly zones?: number;
  readonly itemsMax?: number;
  readonly sync?: boolean;
  readonly checkpointEntries?: number;
  /** `raft.electionTicks`. */
  readonly electionTicks?: number;
}

/** Half of these nodes have no replica of a shard, and read at a neighbor. */
export const SIX_NODES = { nodes: 6, replicas: 3, zones: 3 } as const;

export class ReadWorld extends PlainWorld {
  private readonly zoneCount: number;
  private readonly linkDelaysMs = new Map<string, number>();

  constructor(
    seed: number,
    reads: Mode,
    { shards = 1, nodes = 3, replicas = nodes, itemsMax, electionTicks, ...options }: Options = {},
  ) {
    const network = { delayMs: [IN_ZONE_MS, IN_ZONE_MS], piecesMax: 1, idleMs: 1000 } as const;
    super(shards, seed, { ...options, reads, nodes, replicas, network, skipsBootstrap: true });
    this.zoneCount = options.zones ?? nodes;
    const { cluster } = this;
    for (const machine of cluster.machines) {
      cluster.crash(machine, 'kill');
      const { settings } = machine;
      Object.assign(settings, { label: [`zone=${this.zoneOf(machine.index)}`] });
      if (itemsMax !== undefined) Object.assign(settings, { memory: { max: 64 << 20, maxItems: itemsMax } });
      if (electionTicks !== undefined) Object.assign(settings.raft, { electionTicks });
      this.start(machine);
    }
    cluster.init(() => undefined);
    this.until('created', 60_000, () => (cluster.ready ? null : 'not ready'));
    this.run(1000);
  }

  start(machine: Machine): void {
    this.cluster.start(machine);
    this.delay(machine, 0);
  }

  /** A zone has the name of its first machine. */
  zoneOf(machineIndex: number): string {
    return `n${(machineIndex % this.zoneCount) + 1}`;
  }

  areInOneZone(a: NodeId, b: NodeId): boolean {
    const [first, second] = this.cluster.machines.filter(({ nodeId }) => nodeId === a || nodeId === b);
    return first !== undefined && second !== undefined && (first.index - second.index) % this.zoneCount === 0;
  }

  /** A node without a replica of shard 1 that isn't in its leader's zone, and the followers in that node's zone. */
  get outsider(): { machine: Machine; neighbors: [Machine, ...Machine[]] } {
    const { followers, leader } = this;
    const machine = must(
      followers.find((each) => !this.hasReplica(each) && !this.areInOneZone(each.nodeId, leader.nodeId)),
      'a node without a replica',
    );
    const neighbors = followers.filter(
      (each) => this.hasReplica(each) && this.areInOneZone(each.nodeId, machine.nodeId),
    );
    return { machine, neighbors: neighbors as [Machine, ...Machine[]] };
  }

  get leader(): Machine {
    return this.leaderOf(1);
  }

  /** The running nodes that don't lead shard 1. */
  get followers(): [Machine, Machine, ...Machine[]] {
    const { leader } = this;
    const others = this.cluster.machines.filter((machine) => machine !== leader && machine.life !== null);
    return others as [Machine, Machine, ...Machine[]];
  }

  /** The node's Raft core for the only shard, which it created last. */
  raftOf({ rafts }: Machine): Raft {
    return must(rafts.at(-1), 'a replica');
  }

  /** The node's state machine for the only shard. */
  kvOf({ life }: Machine): Kv {
    return must(life?.kvs.at(-1), 'a shard');
  }

  /** Adds to the time that the node's frames take. */
  delay(machine: Machine, extraMs: number): void {
    const peers = this.peersOf(machine);
    if (peers === undefined) return;
    peers.extraDelayMs = (to) =>
      (this.areInOneZone(machine.nodeId, to) ? 0 : BETWEEN_ZONES_MS - IN_ZONE_MS) +
      extraMs +
      (this.linkDelaysMs.get(`${machine.nodeId} ${to}`) ?? 0);
  }

  /** Adds to the time that frames take in one direction between two nodes. */
  delayLink(from: Machine, to: Machine, extraMs: number): void {
    this.linkDelaysMs.set(`${from.nodeId} ${to.nodeId}`, extraMs);
  }

  private peersOf({ life }: Machine): SimPeers | undefined {
    return this.network.peerWorld.all.find(({ owner }) => owner === life?.owner);
  }

  get bytesBetweenNodes(): number {
    return this.network.peerWorld.all.reduce((sum, { traffic }) => sum + traffic.bytesSent, 0);
  }

  /** The disk begins no operation until the returned function is called. */
  hang({ disk }: Machine): () => void {
    const held: (() => void)[] = [];
    disk.hold = (_what, resume) => held.push(resume) > 0;
    return () => {
      disk.hold = null;
      for (const resume of held) resume();
    };
  }

  after(delayMs: number, run: () => void): void {
    this.loop.schedule(this.clientOwner, delayMs, run);
  }

  /** Returns a function that stops the calls. */
  every(intervalMs: () => number, run: () => void): () => void {
    let isStopped = false;
    const next = (): void => {
      if (isStopped) return;
      run();
      this.after(intervalMs(), next);
    };
    this.after(intervalMs(), next);
    return () => (isStopped = true);
  }

  /** Returns a connection that is open. */
  connect(to: Machine | string): Connection {
    const connection = new Connection(this, to);
    connection.ask('PING');
    return connection;
  }

  readonly clientOwner = this.loop.owner();
}

/** `reply` is as redis-cli shows it, and null if the connection was closed. */
export type OnReply = (reply: string | null, tookMs: number, isError: boolean) => void;

/** Commands are words separated by spaces. */
export class Connection {
  isClosed = false;
  private readonly waiting: { readonly done: OnReply; readonly sentMs: number }[] = [];
  private readonly stream: ByteStream;

  constructor(
    private readonly world: ReadWorld,
    /** A node, or a proxy's address. */
    to: Machine | string,
  ) {
    const address = typeof to === 'string' ? to : (to.settings.resp[0]?.address ?? '');
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), address, {
      onData: (bytes) => parser.push(bytes).forEach((reply) => this.onReply(reply)),
      onDrain: () => undefined,
      onClose: () => {
        this.isClosed = true;
        while (this.waiting.length > 0) this.onReply(null);
      },
    });
  }

  get pendingCount(): number {
    return this.waiting.length;
  }

  private onReply(reply: RespReply | null): void {
    const first = this.waiting.shift();
    first?.done(
      reply && show(reply),
      this.world.loop.now() - first.sentMs,
      reply === null || reply.kind === 'error',
    );
  }

  /** Sends a pipeline, and calls `done` with each reply. */
  send(commands: readonly string[], done: OnReply = () => undefined): void {
    const sentMs = this.world.loop.now();
    this.waiting.push(...commands.map(() => ({ done, sentMs })));
    this.stream.write(Buffer.concat(commands.map((command) => encodeRequest(command.split(' ')))));
  }

  /** Sends a pipeline. The returned function waits for the replies. */
  begin(...commands: string[]): () => string[] {
    const replies: string[] = [];
    this.send(commands, (reply) => replies.push(reply ?? '(closed)'));
    return () => {
      this.world.stepUntil(commands.join().slice(0, 100), 10_000, () => replies.length === commands.length);
      return replies;
    };
  }

  /** Returns the last reply. */
  ask(...commands: string[]): string {
    return this.begin(...commands)().at(-1) as string;
  }

  /** Returns how long the reply took. */
  time(command: string): number {
    const beginMs = this.world.loop.now();
    this.ask(command);
    return this.world.loop.now() - beginMs;
  }

  close(): void {
    this.stream.destroy();
  }
}

/** Sends a command at a steady rate, whether or not the earlier ones have their replies. */
export class Load {
  /** The replies since the last `take`. */
  private samples: number[] = [];
  replyBytes = 0;
  readonly errors: (string | null)[] = [];
  readonly stop: () => void;

  constructor(
    world: ReadWorld,
    to: Machine | string,
    intervalMs: number,
    commandOf: (count: number) => string,
  ) {
    const connection = world.connect(to);
    let count = 0;
    const done: OnReply = (reply, tookMs, isError) => {
      if (isError) return void this.errors.push(reply);
      this.samples.push(tookMs);
      this.replyBytes += reply?.length ?? 0;
    };
    this.stop = world.every(
      () => intervalMs,
      () => connection.isClosed || connection.send([commandOf(count++)], done),
    );
  }

  /** Returns the durations in ascending order. */
  take(): number[] {
    return this.samples.splice(0).sort((a, b) => a - b);
  }
}
