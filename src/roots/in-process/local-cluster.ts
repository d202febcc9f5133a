/**
 * Implements `testCluster` (../testing.ts): nodes that run in this process and keep their data in a temporary
 * directory.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import os from 'node:os';
import path from 'node:path';

import {
  createGrpcControlClient,
  REMOVE_RECURSIVELY,
  systemClock,
  systemTimers,
} from '../../adapters/index.js';
import { encodeUtf8, QuorateError, type GroupId, type MonoMs } from '../../foundation/base/index.js';
import { connectWith, parseDuration, type CacheClient, type Key } from '../../client/index.js';
import type { CancelTimer, Clock, Timers } from '../../foundation/ports/index.js';
import { createSdkPorts } from '../sdk-ports.js';
import { ClusterMember, findLeaders, groupsOf } from './cluster-member.js';
import { reserveAddresses, type ReservedAddresses } from './free-ports.js';
import { READY_MS_DEFAULT, waitUntil } from './in-process-node.js';
import { checkOptionNames, invalidOption, namesGiven, readNodeSettings } from './node-settings.js';
import type { ClientOptions } from './options.js';
import type { TestClock, TestCluster, TestClusterOptions, TestNode } from './test-cluster.js';

const NODES_MAX = 9;
const SHARDS_MAX = 256;

/**
 * A test's data doesn't have to survive a machine crash, and the nodes should leave most memory and disk space to the
 * test.
 */
const DEFAULT_SETTINGS = {
  log: { sync: false },
  raft: { diskStallMs: 60_000 }, // all nodes share one disk, so a different leader wouldn't help
  memory: { max: '256mb' },
  internal: { ballastBytes: 0, waitForQuorum: false }, // tests stop a majority on purpose
  disk: { reserveRatio: 0, reserveBytes: 0 },
};
/** Settings that the cluster chooses for each node. */
const OWN_SETTINGS = [
  'data',
  'storage',
  'grpc',
  'peer',
  'resp',
  'http',
  'advertiseHost',
  'join',
  'single',
  'shards',
  'replicas',
  'tls.cert',
];

export class LocalCluster implements TestCluster {
  nodes: readonly TestNode[] = [];
  private readonly members: ClusterMember[] = [];
  private readonly reserved: ReservedAddresses[] = [];
  private readonly clients: CacheClient[] = [];
  private readonly time = new SkippingClock();
  private directory: string | null = null;
  private closing: Promise<void> | null = null;

  readonly clock: TestClock = {
    now: () => this.time.forNodes.wallMs(),
    advance: async (duration) => {
      this.time.skip(parseDuration('duration', duration));
      await new Promise<void>((resolve) => this.time.forClients.timers.soon(resolve));
    },
  };

  private constructor(private readonly deadlineMs: number) {}

  static async start(options: TestClusterOptions): Promise<LocalCluster> {
    checkOptionNames(options, ['nodes', 'shards', 'replicas', 'storage', 'settings', 'log', 'deadline']);
    const nodes = readCount('nodes', options.nodes ?? 3, NODES_MAX);
    const shards = readCount('shards', options.shards ?? 1, SHARDS_MAX);
    const replicas = readCount('replicas', options.replicas ?? Math.min(3, nodes), nodes);
    const cluster = new LocalCluster(parseDuration('deadline', options.deadline ?? READY_MS_DEFAULT));
    try {
      await cluster.addMembers(nodes, { ...options, shards, replicas });
      if (options.storage === 'memory') await Promise.all(cluster.members.map((member) => member.start()));
      else await cluster.createCluster(shards, replicas);
      await cluster.listNodes();
      return cluster;
    } catch (error) {
      await cluster.close().catch(() => undefined); // the original error is more useful
      throw error;
    }
  }

  get endpoints(): string[] {
    return this.nodes.map(({ endpoint }) => endpoint);
  }

  get redisUrl(): string {
    return (this.nodes.find(({ isRunning }) => isRunning) ?? (this.nodes[0] as TestNode)).redisUrl;
  }

  async connect(given: ClientOptions = {}): Promise<CacheClient> {
    this.checkOpen();
    const options = { endpoints: this.endpoints, ...given };
    const client = await connectWith(
      { ...(await createSdkPorts(options)), ...this.time.forClients },
      options,
    );
    if (this.closing !== null) await client.close();
    this.checkOpen();
    this.clients.push(client);
    return client;
  }

  async kill(node: TestNode | number): Promise<void> {
    await this.member(node).kill();
  }

  async stop(node: TestNode | number): Promise<void> {
    await this.member(node).stop();
  }

  async restart(node: TestNode | number): Promise<void> {
    this.checkOpen();
    await this.member(node).start();
  }

  partition(...sides: readonly (TestNode | number | readonly (TestNode | number)[])[]): void {
    const named = sides.map((side) => [side].flat().map((node) => this.member(node)));
    if (new Set(named.flat()).size < named.flat().length)
      throw invalidOption('sides', 'a node can be on only one side of a partition');
    for (const member of this.members) member.side = named.findIndex((side) => side.includes(member)) + 1;
    for (const member of this.members) member.onSidesChanged();
  }

  heal(): void {
    this.partition();
  }

  async leaderOf(key: Key): Promise<TestNode> {
    const shard = this.shardOf(key);
    let id = 0;
    await this.waitUntil(`shard ${shard} has no leader`, () => {
      id = findLeaders(this.members)(shard)?.id ?? 0;
      return id === 0
        ? ['restart nodes or heal the partition, so that a majority of its replicas can reach each other']
        : [];
    });
    return this.node(id);
  }

  shardOf(key: Key): GroupId {
    const slot =
      this.members[0]?.map?.placements.slotOf(0, typeof key === 'string' ? encodeUtf8(key) : key) ?? 0;
    return (
      this.members[0]?.map?.shards.find(({ firstSlot, lastSlot }) => firstSlot <= slot && slot <= lastSlot)
        ?.id ?? 0
    );
  }

  ready(): Promise<void> {
    return this.waitUntil('the cluster is not ready', () => {
      const leaderOf = findLeaders(this.members);
      const leaderless = groupsOf(this.members).filter((group) => leaderOf(group) === null);
      return [
        ...(leaderless.length > 0 ? [`no leader for groups ${leaderless.join(', ')}`] : []),
        ...this.members.flatMap((member) => member.unfinished()),
        ...this.members.flatMap((member) =>
          (member.status()?.missing ?? []).map((why) => `node ${member.id}: ${why}`),
        ),
      ];
    });
  }

  close(): Promise<void> {
    return (this.closing ??= this.closeAll());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private async addMembers(
    count: number,
    { storage = 'disk', shards, replicas, settings = {}, log = () => undefined }: TestClusterOptions,
  ): Promise<void> {
    const given = namesGiven(settings);
    const own = OWN_SETTINGS.find((name) => given.has(name));
    if (own !== undefined)
      throw invalidOption('settings', `${own} can't be set in a test cluster, so omit it`);
    if (storage === 'disk') this.directory = await mkdtemp(path.join(os.tmpdir(), 'quorate-test-'));
    const memberWith = (id: number): ClusterMember | undefined =>
      this.members.find((member) => member.id === id);
    const memberAt = (address: string): ClusterMember | undefined =>
      this.members.find((member) => member.listensAt(address));
    for (let i = 0; i < count; i++) this.reserved.push(await reserveAddresses());
    const all = this.reserved.map(({ addresses }) => addresses.grpc);
    for (const [i, { addresses }] of this.reserved.entries()) {
      // With disk storage, the last node creates the cluster, and its join list names all the other nodes. With memory
      // storage, the nodes bootstrap on their own.
      const own =
        this.directory === null
          ? { storage, shards, replicas, join: all }
          : { data: path.join(this.directory, String(i)), join: i === count - 1 ? all.slice(0, -1) : [] };
      const loaded = readNodeSettings(DEFAULT_SETTINGS, settings, { ...addresses, ...own });
      this.members.push(new ClusterMember(loaded, { clock: this.time.forNodes, log, memberAt, memberWith }));
    }
  }

  private async createCluster(shards: number, replicas: number): Promise<void> {
    const { members, deadlineMs } = this;
    const bootstrapNode = members.at(-1) as ClusterMember;
    await Promise.all(members.slice(0, -1).map((member) => member.start()));
    await bootstrapNode.start();
    const control = createGrpcControlClient();
    await new Promise<void>((resolve, reject) => {
      const request = { shards, replicas, waitMs: deadlineMs, allowFewer: false };
      control.call(bootstrapNode.urls.endpoint, 'init', request, deadlineMs, (failure) => {
        control.close();
        if (failure === null) resolve();
        else reject(new QuorateError(failure.code, `the cluster could not be created: ${failure.message}`));
      });
    });
  }

  private async listNodes(): Promise<void> {
    await this.ready();
    this.nodes = this.members
      .toSorted((a, b) => a.id - b.id)
      .map((member) => ({
        get id() {
          return member.id;
        },
        ...member.urls,
        get isRunning() {
          return member.isRunning;
        },
      }));
  }

  /** Kills the nodes, because a graceful shutdown would have nothing to preserve. */
  private async closeAll(): Promise<void> {
    await Promise.allSettled(this.clients.map((client) => client.close()));
    await Promise.all(this.members.map((member) => member.kill()));
    await Promise.all(this.reserved.map((reserved) => reserved.release()));
    if (this.directory !== null) await rm(this.directory, REMOVE_RECURSIVELY);
    this.checkNoFailure();
  }

  private waitUntil(what: string, missing: () => readonly string[]): Promise<void> {
    return waitUntil(what, this.deadlineMs, () => {
      this.checkOpen();
      this.checkNoFailure();
      return missing();
    });
  }

  private checkOpen(): void {
    if (this.closing !== null) throw new QuorateError('UNAVAILABLE', 'the test cluster is closed');
  }

  /**
   * Throws if a node had a fatal error. A node that stopped because it was removed doesn't count, because the test
   * asked for the removal.
   */
  private checkNoFailure(): void {
    for (const { failure } of this.members)
      if (failure !== null && failure.code !== 'NODE_REMOVED') throw failure;
  }

  private node(id: number): TestNode {
    return this.nodes.find((node) => node.id === id) as TestNode;
  }

  private member(node: TestNode | number): ClusterMember {
    const member = this.members.find(({ id, urls }) =>
      typeof node === 'number' ? id === node : urls.endpoint === node?.endpoint,
    );
    if (member !== undefined) return member;
    throw invalidOption('node', `expected one of cluster.nodes, or an id from 1 to ${this.members.length}`);
  }
}

function readCount(name: string, given: number, max: number): number {
  if (Number.isInteger(given) && given >= 1 && given <= max) return given;
  throw invalidOption(name, `expected an integer from 1 to ${max}, got ${String(given)}`);
}

interface ClientTimer {
  readonly dueMs: MonoMs;
  readonly run: () => void;
  cancel: CancelTimer;
}

/**
 * A test cluster's clock. It advances in real time, and a test can skip ahead.
 *
 * Nodes and clients experience a skip differently. On nodes, only items and sessions age (`skippedMs` in
 * foundation/ports/clock.ts), so leaders don't change. A client behaves as if its process had been suspended: both of
 * its clocks jump, and due timers fire. So if a client caches something from the cluster for a limited time, the copy
 * ages as much as the original.
 */
class SkippingClock {
  private readonly nodeClock = {
    skippedMs: 0,
    wallMs: (): number => systemClock.wallMs() + this.nodeClock.skippedMs,
    monoMs: systemClock.monoMs,
  };
  private readonly clientTimers = new Set<ClientTimer>();

  readonly forNodes: Clock = this.nodeClock;

  readonly forClients: { readonly clock: Clock; readonly timers: Timers } = {
    clock: { wallMs: this.nodeClock.wallMs, monoMs: () => this.clientMonoMs() },
    timers: {
      soon: systemTimers.soon,
      after: (delayMs, run) => {
        const timer: ClientTimer = { dueMs: this.clientMonoMs() + delayMs, run, cancel: () => undefined };
        this.clientTimers.add(timer);
        this.schedule(timer);
        return () => this.remove(timer);
      },
    },
  };

  /** Client timers that become due fire before this returns, earliest first. */
  skip(durationMs: number): void {
    this.nodeClock.skippedMs += durationMs;
    const nowMs = this.clientMonoMs();
    for (const timer of [...this.clientTimers].sort((a, b) => a.dueMs - b.dueMs)) {
      if (!this.clientTimers.has(timer)) continue; // an earlier timer canceled it
      if (timer.dueMs <= nowMs) this.fire(timer);
      else this.schedule(timer);
    }
  }

  private clientMonoMs(): MonoMs {
    return systemClock.monoMs() + this.nodeClock.skippedMs;
  }

  private schedule(timer: ClientTimer): void {
    timer.cancel();
    timer.cancel = systemTimers.after(timer.dueMs - this.clientMonoMs(), () => this.fire(timer));
  }

  private fire(timer: ClientTimer): void {
    this.remove(timer);
    timer.run();
  }

  private remove(timer: ClientTimer): void {
    timer.cancel();
    this.clientTimers.delete(timer);
  }
}
