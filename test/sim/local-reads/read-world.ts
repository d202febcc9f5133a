/** A cluster with one node in each zone, and Redis connections whose timing a test controls. */
import { must } from '../../../src/foundation/base/index.js';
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
  readonly itemsMax?: number;
  readonly sync?: boolean;
  readonly checkpointEntries?: number;
  /** `raft.electionTicks`. */
  readonly electionTicks?: number;
}

export class ReadWorld extends PlainWorld {
  constructor(
    seed: number,
    reads: Mode,
    { shards = 1, nodes = 3, replicas = nodes, itemsMax, electionTicks, ...options }: Options = {},
  ) {
    const network = { delayMs: [IN_ZONE_MS, IN_ZONE_MS], piecesMax: 1, idleMs: 1000 } as const;
    super(shards, seed, { ...options, reads, nodes, replicas, network, skipsBootstrap: true });
    const { cluster } = this;
    for (const machine of cluster.machines) {
      cluster.crash(machine, 'kill');
      const { settings } = machine;
      Object.assign(settings, { label: [`zone=${machine.name}`] });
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
    if (peers !== undefined) peers.extraDelayMs = () => BETWEEN_ZONES_MS - IN_ZONE_MS + extraMs;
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
  connect(machine: Machine): Connection {
    const connection = new Connection(this, machine);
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
    { settings }: Machine,
  ) {
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), settings.resp[0]?.address ?? '', {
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

  constructor(world: ReadWorld, machine: Machine, intervalMs: number, commandOf: (count: number) => string) {
    const connection = world.connect(machine);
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
