/**
 * The cluster under test in a chaos run: real server processes from the built package, each behind a proxy (links.ts).
 */
import { copyFileSync, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { META_GROUP, type Prng } from '../../src/foundation/base/index.js';
import type { NodeStatus, ReplicaStatus } from '../../src/cluster/membership/node-status.js';
import type {
  ClusterResponse,
  ControlMethod,
  ControlMethods,
  AdminRequest,
} from '../../src/foundation/ports/index.js';
import {
  nodePorts,
  readinessOf,
  reportsReady,
  startCluster,
  until,
  type Ports,
  type Sandbox,
} from '../processes/process-cluster.js';
import type { ClusterAccess } from './access.js';
import type { NodeFaults } from './node-faults.js';
import { flipBit, oldEnoughLogs } from './bit-flips.js';
import { ChaosNode } from './chaos-node.js';
import { cutPower } from './durable-notes.js';
import { Links, PROXY_HOST } from './links.js';
import { StepLimits } from './step-limits.js';
import { shardsWithSlots } from '../slot-ranges.js';
import { findLocks } from '../verdict/check-locks.js';
import { findZombies } from '../verdict/check-zombies.js';

/** The default initial number of shards. */
const SHARDS = 16;
const CALL_MS = 5_000;
const READY_MS = 60_000;
const PLAN_MS = 120_000;
/**
 * The timeout for removing a node. It is long enough to move all of the node's replicas while other nodes have faults.
 */
const REMOVAL_MS = 300_000;
/** The delay before restarting a process, as a supervisor would use. */
const RESTART_DELAY_MS = 500;
/**
 * If faults on other nodes keep a drain from finishing in this time, the partly drained node is put back in service.
 */
const DRAIN_MS = 40_000;
/** The interval for polling the cluster. */
const POLL_MS = 250;
/** Exit codes of a server (docs/reference/cli.md). */
const DISK_FAILED = 74;
const REJECTED = 78;
/** How long an fsync hangs before the power is cut. */
const HELD_MS = [30, 300] as const;
/**
 * The delay between noting the sizes of a node's logs and killing the node to flip a bit in them. It is long enough for
 * the node's watermark file to record that data as durable (bit-flips.ts).
 */
const WATERMARK_MS = 500;

/** The configuration that all nodes in a run share. */
export interface ServerKind {
  /** The build that the nodes run. */
  readonly program: string;
  /** Flags in addition to the common ones. */
  readonly settings: readonly string[];
  readonly access: ClusterAccess;
}

/** Whether the node's process ended in one of the ways that a corrupt disk explains. */
function hasFoundCorruption({ hasAborted, exitCode }: ChaosNode): boolean {
  return hasAborted || exitCode === DISK_FAILED || exitCode === REJECTED;
}

export class ChaosCluster {
  readonly links = new Links();
  /** Unexpected or unclean node exits. The run continues, but counts as failed. */
  readonly errors: string[] = [];
  readonly limits = new StepLimits();
  private readonly control: ReturnType<ClusterAccess['createControl']>;
  /** The nodes, in the order of their positions (chaos-node.ts). Their ids are in `ids`. */
  private readonly nodes: ChaosNode[] = [];
  private readonly ids: number[] = [];
  /**
   * Positions of nodes whose disks were corrupted. These nodes may abort later, and then reject their data directory.
   * That fault lasts until the node is replaced, because the flipped bit may stay on its disk.
   */
  private readonly corrupted = new Set<number>();
  /** Positions of nodes that are currently stopped. */
  private readonly stopped = new Set<number>();
  /** The nodes whose replacements aren't ready yet, by position. */
  private readonly replaced = new Map<number, ChaosNode>();
  /** The data directories of all current and former nodes. */
  private readonly directories: string[] = [];

  private constructor(
    private readonly sandbox: Sandbox,
    readonly note: (line: string) => void,
    private readonly server: ServerKind,
  ) {
    this.control = server.access.createControl();
  }

  /** Starts the nodes, creates the cluster and waits for leaders. That can take a while on a busy machine. */
  static async begin(
    sandbox: Sandbox,
    size: number,
    note: (line: string) => void,
    server: ServerKind,
    shards = SHARDS,
  ): Promise<ChaosCluster> {
    const cluster = new ChaosCluster(sandbox.withFastElections(), note, server);
    // Use a copy, because a build during the run would replace dist/.
    copyFileSync(path.join(sandbox.program, '../../chaos/preload.js'), cluster.preload);
    // Bootstrap nodes get their ids in address order, which here means port order.
    const ports = (await nodePorts(size)).sort((a, b) => a.grpc - b.grpc);
    for (const [i, own] of ports.entries()) {
      const join = ports.filter((other) => other !== own);
      cluster.nodes.push(cluster.newNode(i + 1, own, join));
      cluster.ids.push(i + 1);
      for (const port of [own.peer, own.grpc]) await cluster.links.add(port, i + 1);
    }
    await startCluster(sandbox, cluster.nodes, shards, server.access.commandFlags);
    await until(async () => (await cluster.fetchStatus()) !== null, 'the cluster has a coordinator');
    for (const user of server.access.users)
      await until(async () => (await cluster.ask('users', user)) !== null, `the user ${user.name} exists`);
    return cluster;
  }

  private get preload(): string {
    return this.sandbox.path('preload.mjs');
  }

  get size(): number {
    return this.nodes.length;
  }

  /**
   * The nodes' direct addresses. Redis clients bypass the proxies. As behind a load balancer, they learn a replacement's
   * address only when it is ready, because a node rejects every command until it has joined a cluster.
   */
  get respAddresses(): string[] {
    return this.nodes.map((node, i) => (this.replaced.get(i + 1) ?? node).resp);
  }

  /** The addresses of the nodes' listeners for Redis Cluster or Sentinel clients. */
  addressesFor(routing: 'moved' | 'sentinel'): string[] {
    return this.nodes.map((node, i) => (this.replaced.get(i + 1) ?? node)[routing]);
  }

  get httpAddresses(): string[] {
    return this.nodes.map((node, i) => `127.0.0.1:${(this.replaced.get(i + 1) ?? node).ports.http}`);
  }

  get grpcAddresses(): string[] {
    return this.nodes.map(({ ports }) => `${PROXY_HOST}:${ports.grpc}`);
  }

  /** The metrics page of each node. */
  metrics(headers: Readonly<Record<string, string>>): Promise<string[]> {
    const pageAt = async (port: number): Promise<string> =>
      (await fetch(`http://127.0.0.1:${port}/metrics`, { headers })).text();
    return Promise.all(this.nodes.map(({ ports }) => pageAt(ports.http)));
  }

  /** One node's metrics page, or null if the node is down or doesn't respond in time. */
  metricsOf(place: number): Promise<string | null> {
    const init = { headers: this.server.access.httpHeaders, signal: AbortSignal.timeout(CALL_MS) };
    return fetch(`http://127.0.0.1:${this.node(place).ports.http}/metrics`, init)
      .then((response) => (response.ok ? response.text() : null))
      .catch(() => null);
  }

  peerPort(place: number): number {
    return this.node(place).ports.peer;
  }

  logFiles(): string[] {
    return this.nodes.map(({ logFile }) => logFile);
  }

  /**
   * Returns the log lines that report a state machine exception or an incorrect slot migration copy. Nodes recover from
   * both, so these failures only show up in the logs.
   */
  machineFailures(): string[] {
    return this.logFiles()
      .filter((file) => existsSync(file))
      .flatMap(
        (file) =>
          /^.*((apply|a read) threw; |a slot migration's copy differs).*$/m.exec(
            readFileSync(file, 'utf8'),
          )?.[0] ?? [],
      );
  }

  dataDirectories(): string[] {
    return this.nodes.map(({ directory }) => directory);
  }

  /** Includes the directories of nodes that were replaced. */
  allDataDirectories(): readonly string[] {
    return this.directories;
  }

  /** Changes a cluster setting. */
  async configure(name: string, value: string): Promise<void> {
    const request = { action: 'set', name, value } as const;
    await until(async () => (await this.ask('config', request)) !== null, `${name} is ${value}`);
  }

  /** Each node's pid, or 0 for a node that isn't running. */
  pids(): number[] {
    return this.nodes.map(({ running }) => (running === null || running.isEnded ? 0 : running.pid));
  }

  signal(place: number, signal: NodeJS.Signals): void {
    this.node(place).running?.process.kill(signal);
  }

  async stop(place: number, signal: NodeJS.Signals): Promise<void> {
    const node = this.node(place);
    const wasStopped = this.stopped.has(place);
    const isKnown = (): boolean => wasStopped || (this.corrupted.has(place) && hasFoundCorruption(node));
    if (node.running?.isEnded === true && !isKnown())
      this.errors.push(`node ${place} exited unexpectedly with ${node.end}`);
    this.stopped.add(place);
    await node.kill(signal);
    if (signal === 'SIGTERM' && node.exitCode !== 0 && !isKnown())
      this.errors.push(`node ${place} exited with ${node.end} during a graceful shutdown`);
  }

  /**
   * Starts a node and waits until it is ready. If it exits with the code `allowed`, restarts it as a supervisor would.
   */
  async start(place: number, allowed?: number): Promise<void> {
    this.stopped.delete(place);
    this.node(place).start();
    await this.untilReady(place, allowed);
  }

  /** Replaces a node's disk and clock faults. */
  setFaults(place: number, faults: Partial<NodeFaults>): void {
    this.node(place).setFaults(faults);
  }

  /** Makes a node's disk full for a while. The node is restarted every time it exits because of that. */
  async fillDisk(place: number, freeBytes: number, durationMs: number): Promise<void> {
    const node = this.node(place);
    node.setFaults({ freeBytes });
    const endMs = performance.now() + durationMs;
    while (performance.now() < endMs) {
      await sleep(RESTART_DELAY_MS);
      await this.startAgain(place, DISK_FAILED);
    }
    this.node(place).setFaults({});
    await this.untilReady(place, DISK_FAILED);
    // The node polls for its faults, so it may have reported ready just before one last write failed.
    await sleep(RESTART_DELAY_MS);
    await this.untilReady(place, DISK_FAILED);
  }

  /**
   * Simulates a power cut: makes the node's fsyncs hang, runs kill -9, and discards data that wasn't durable. If the
   * fsyncs didn't hang, there would rarely be any such data.
   */
  async cutPower(place: number, prng: Prng): Promise<void> {
    this.setFaults(place, { holdsSyncs: true });
    await sleep(prng.between(...HELD_MS));
    await this.stop(place, 'SIGKILL');
    this.setFaults(place, {});
    const tear = prng.chance(0.5) ? () => 0 : (bytes: number) => prng.between(0, bytes);
    for (const [file, bytes] of cutPower(this.node(place).directory, tear))
      this.note(`power cut: ${file.slice(this.sandbox.directory.length + 1)} lost ${bytes} bytes`);
  }

  /** Kills a node, flips a bit on its disk, and restarts it. */
  async corrupt(place: number, prng: Prng): Promise<void> {
    await this.keep(place);
    const node = this.node(place);
    const logs = oldEnoughLogs(node.directory);
    await sleep(WATERMARK_MS);
    await this.stop(place, 'SIGKILL');
    this.note(`node ${place}: flipped ${flipBit(node.directory, logs, prng) ?? 'nothing'}`);
    this.corrupted.add(place);
    await this.start(place);
    await this.limits.until(
      () => this.isWhole(place),
      `the replicas that node ${place} lost are replaced`,
      PLAN_MS,
    );
    await this.keep(place);
  }

  /**
   * Puts a node back in service if it is draining or drained, so that it has data for later faults to corrupt. The
   * cluster drains a node whose disk fails repeatedly.
   */
  private async keep(place: number): Promise<void> {
    const id = this.ids[place - 1] ?? 0;
    const node = (await this.fetchStatus())?.nodes.find((known) => known.id === id);
    if (node?.state === 'draining' || node?.state === 'drained')
      await this.manage({ action: 'undrain', node: id });
  }

  /**
   * Whether a node has all the replicas that the cluster expects there, and each is a voter and isn't suspect. Until
   * then, some shard is one replica short.
   */
  private async isWhole(place: number): Promise<boolean> {
    const status = await this.askNode(this.node(place), 'status', {}, CALL_MS);
    const cluster = await this.fetchStatus();
    if (status === null || cluster === null) return false;
    const { replicas } = JSON.parse(status.json) as { replicas: readonly ReplicaStatus[] };
    const here = new Set(replicas.map(({ group }) => group));
    const hosted = cluster.shards.filter((shard) =>
      shard.replicas.some(({ node }) => node === this.ids[place - 1]),
    );
    return (
      hosted.every(({ id }) => here.has(id)) &&
      replicas.every(
        ({ replica, suspect, configuration }) => suspect === null && configuration.voters.includes(replica),
      )
    );
  }

  /** Returns the coordinator's position, or 0 if no node reports a coordinator. */
  async coordinator(): Promise<number> {
    return this.leaderOf(META_GROUP);
  }

  /** Returns the position of a group's leader, or 0 if it is unknown. */
  async leaderOf(group: number): Promise<number> {
    const cluster = await this.fetchStatus();
    const node =
      group === META_GROUP ? cluster?.coordinator : cluster?.shards.find(({ id }) => id === group)?.leader;
    return this.ids.indexOf(node ?? 0) + 1;
  }

  /** Returns the coordinator's view of the cluster, or null if no node responds. */
  async fetchStatus(): Promise<ClusterResponse | null> {
    return this.ask('cluster', { forwarded: false, noWait: true });
  }

  /** Transfers some shard's leadership to another of its replicas. Returns false if the transfer failed. */
  async transferAnything(prng: Prng): Promise<boolean> {
    const cluster = await this.fetchStatus();
    if (cluster === null) return false;
    const { id, leader, replicas } = prng.pick(shardsWithSlots(cluster.shards));
    const others = replicas.filter(({ node }) => node !== leader);
    const asked = this.nodes[this.ids.indexOf(leader)];
    if (asked === undefined || others.length === 0) return false;
    const request = { group: id, node: prng.pick(others).node, forwarded: false };
    return (await this.askNode(asked, 'transfer', request, CALL_MS)) !== null;
  }

  /** Moves a replica of some shard to a node that doesn't have that shard. Returns false if no move started. */
  async moveAnything(prng: Prng): Promise<boolean> {
    const cluster = await this.fetchStatus();
    if (cluster === null) return false;
    const shard = prng.pick(shardsWithSlots(cluster.shards));
    const holders = shard.replicas.map(({ node }) => node);
    const spare = cluster.nodes.filter(({ id, state }) => state === 'up' && !holders.includes(id));
    if (spare.length === 0) return false;
    const reply = await this.manage({
      action: 'migrate',
      group: shard.id,
      from: prng.pick(holders),
      to: prng.pick(spare).id,
    });
    return reply !== null && reply.plan !== null;
  }

  /** Drains a node for a limited time, and then puts it back in service. Returns false if the drain was rejected. */
  async drainAndReturn(place: number): Promise<boolean> {
    const node = this.ids[place - 1] ?? 0;
    if ((await this.manage({ action: 'drain', node })) === null) return false;
    const endMs = performance.now() + DRAIN_MS;
    const isEmpty = async (): Promise<boolean> =>
      (await this.fetchStatus())?.nodes.some(({ id, state }) => id === node && state === 'drained') === true;
    // A corrupted node may be replaced meanwhile. Putting it back in service would cancel its removal.
    const isReplaced = (): boolean => this.ids[place - 1] !== node;
    while (performance.now() < endMs && !isReplaced() && !(await isEmpty())) await sleep(POLL_MS);
    await this.limits.until(
      async () => isReplaced() || (await this.manage({ action: 'undrain', node })) !== null,
      `node ${place} has rejoined`,
      PLAN_MS,
    );
    return true;
  }

  /**
   * Adds a new node, and then permanently removes a healthy node. The order matters, because a cluster with only as
   * many nodes as replicas per shard can't spare a node (docs/operations/maintenance.md#remove-a-node).
   */
  async exchange(place: number): Promise<void> {
    const node = this.node(place);
    const id = this.ids[place - 1] ?? 0;
    const isCorrupted = this.corrupted.has(place);
    await this.join(place);
    await this.remove(id);
    await this.limits.until(() => node.running?.isEnded === true, `the removed node ${id} exits`, READY_MS);
    if (node.exitCode !== 0 && !(isCorrupted && hasFoundCorruption(node)))
      this.errors.push(`the removed node ${id} exited with ${node.end}`);
    this.forget(node);
  }

  async untilAllReady(): Promise<void> {
    for (const place of this.corrupted) await this.untilReady(place);
    for (const { number, running, end } of this.nodes)
      if (running?.isEnded === true) throw new Error(`node ${number} exited unexpectedly with ${end}`);
    await this.limits.until(
      async () => (await Promise.all(this.nodes.map(reportsReady))).every(Boolean),
      'all nodes are ready',
      READY_MS,
    );
  }

  /** Waits until all nodes are ready and no plan is in progress. */
  async settle(): Promise<void> {
    await this.untilAllReady();
    await this.limits.until(
      async () => {
        const cluster = await this.fetchStatus();
        return cluster?.plans.every(({ state }) => state === 'done' || state === 'aborted') === true;
      },
      'every plan has finished',
      PLAN_MS,
    );
  }

  /**
   * Describes the nodes whose view of the cluster is still outdated after `withinMs` (chaos/verdict/check-zombies.ts).
   */
  zombies(withinMs: number): Promise<string[]> {
    return this.lastingProblems(findZombies, 'no node has outdated state', withinMs);
  }

  /** Describes the locks and commit records of cross-shard transactions that remain after `withinMs`. */
  locks(withinMs: number): Promise<string[]> {
    return this.lastingProblems(findLocks, 'no lock is left', withinMs);
  }

  private async lastingProblems(find: typeof findZombies, what: string, withinMs: number): Promise<string[]> {
    const fromMs = performance.now();
    const endMs = fromMs + this.limits.stuckAfterMs(withinMs);
    for (;;) {
      const cluster = await this.fetchStatus();
      const replies = await Promise.all(this.nodes.map((node) => this.askNode(node, 'status', {}, CALL_MS)));
      const nodes = replies.flatMap((reply) =>
        reply === null ? [] : [JSON.parse(reply.json) as NodeStatus],
      );
      const found =
        cluster === null || nodes.length < this.size
          ? ["some nodes didn't report their replicas"]
          : find(nodes, cluster.shards);
      if (found.length === 0) this.limits.noteIfSlow(what, fromMs, withinMs);
      if (found.length === 0 || performance.now() > endMs) return found;
      await sleep(POLL_MS);
    }
  }

  /** Describes the shards whose replicas differ. */
  async verify(): Promise<string[]> {
    const cluster = await this.fetchStatus();
    if (cluster === null) return ['no node reports the list of shards'];
    const problems: string[] = [];
    for (const { id } of shardsWithSlots(cluster.shards)) {
      const reply = await this.ask('verify', { group: id, timeoutMs: 20_000 }, 25_000);
      const wrong = reply?.replicas.filter(({ verdict }) => verdict !== 'equal') ?? [];
      if (reply === null) problems.push(`shard ${id}: not verified`);
      for (const { node, verdict, detail } of wrong)
        problems.push(`shard ${id} on node ${node}: ${verdict} ${detail}`);
    }
    return problems;
  }

  close(): void {
    this.links.close();
    this.control.close();
  }

  private newNode(place: number, ports: Ports, join: readonly Ports[]): ChaosNode {
    const { sandbox, preload, server, directories } = this;
    const directory = `n${place}-${directories.length}`;
    const node = new ChaosNode({ sandbox, place, ports, join, preload, directory, ...server });
    directories.push(node.directory);
    return node;
  }

  /** Cleans up after a node that is permanently gone. */
  private forget(node: ChaosNode): void {
    for (const port of [node.ports.peer, node.ports.grpc]) this.links.remove(port);
    node.wipe();
  }

  private node(place: number): ChaosNode {
    const node = this.nodes[place - 1];
    if (node === undefined) throw new Error(`no node ${place}`);
    return node;
  }

  private async untilReady(place: number, allowed?: number): Promise<void> {
    const isBack = async (): Promise<boolean> => {
      if (this.node(place).running?.isEnded === true) {
        await sleep(RESTART_DELAY_MS);
        await this.startAgain(place, allowed);
      }
      return reportsReady(this.node(place));
    };
    await this.limits.until(isBack, `node ${place} is ready again`, READY_MS).catch(async (error: Error) => {
      throw new Error(`${error.message}; /readyz: ${await readinessOf(this.node(place))}`, { cause: error });
    });
  }

  /** Restarts a node as a supervisor would. If it keeps rejecting its corrupt directory, a new node replaces it. */
  private async startAgain(place: number, allowed?: number): Promise<void> {
    const node = this.node(place);
    if (node.running?.isEnded !== true) return;
    const isCorrupted = this.corrupted.has(place);
    if (isCorrupted && node.exitCode === REJECTED) return this.replace(place);
    if (node.exitCode !== allowed && !(isCorrupted && node.hasAborted))
      throw new Error(`node ${place} exited with ${node.end}`);
    node.start();
  }

  /** Follows docs/operations/maintenance.md#replace-a-failed-node: a new node joins, and then the old node is removed. */
  private async replace(place: number): Promise<void> {
    const lost = this.ids[place - 1] ?? 0;
    this.note(`node ${place} (id ${lost}) rejects its data directory, so a new node replaces it`);
    this.forget(this.node(place));
    await this.join(place);
    await this.remove(lost);
  }

  /**
   * Starts a new node with an empty directory. It takes a new position, or that of a node that has permanently failed or
   * is about to be removed.
   */
  async join(place = this.size + 1): Promise<void> {
    const old = this.nodes[place - 1];
    this.corrupted.delete(place);
    const [ports] = await nodePorts(1);
    if (ports === undefined) throw new Error('no free ports');
    for (const port of [ports.peer, ports.grpc]) await this.links.add(port, place);
    const join = this.nodes.filter((other) => other !== old).map((other) => other.ports);
    const node = this.newNode(place, ports, join);
    if (old !== undefined) this.replaced.set(place, old);
    this.nodes[place - 1] = node;
    node.start();
    await this.untilReady(place);
    this.replaced.delete(place);
    const address = `${PROXY_HOST}:${ports.grpc}`;
    await this.limits.until(
      async () => {
        const members = (await this.fetchStatus())?.nodes ?? [];
        this.ids[place - 1] = members.find(({ addresses }) => addresses.grpc === address)?.id ?? 0;
        return this.ids[place - 1] !== 0;
      },
      `the new node ${place} is a member`,
      READY_MS,
    );
  }

  private async remove(node: number): Promise<void> {
    await this.limits.until(
      async () => (await this.manage({ action: 'remove', node })) !== null,
      `the removal of node ${node} begins`,
      PLAN_MS,
    );
    await this.limits.until(
      async () => {
        const members = (await this.fetchStatus())?.nodes;
        return members?.every(({ id, state }) => id !== node || state === 'removed') === true;
      },
      `node ${node} is removed`,
      REMOVAL_MS,
    );
  }

  /** Sends an admin request. Returns null if it was rejected or no node responded. */
  manage(what: AdminRequest): Promise<ControlMethods['manage']['response'] | null> {
    return this.ask('manage', { ...what, dryRun: false, forwarded: false });
  }

  /** Returns the first response from any node. */
  async ask<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs = CALL_MS,
  ): Promise<ControlMethods[M]['response'] | null> {
    for (const node of this.nodes) {
      const reply = await this.askNode(node, method, request, deadlineMs);
      if (reply !== null) return reply;
    }
    return null;
  }

  private askNode<M extends ControlMethod>(
    { grpc, running }: ChaosNode,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
  ): Promise<ControlMethods[M]['response'] | null> {
    if (running === null || running.isEnded) return Promise.resolve(null);
    return new Promise((resolve) =>
      this.control.call(grpc, method, request, deadlineMs, (_, response) => resolve(response)),
    );
  }
}
