/** The cluster that a chaos run hurts: real server processes of the built package, each behind our proxies (links.ts). */
import { copyFileSync, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { META_GROUP, type Prng } from '../../src/base/index.js';
import type { NodeStatus, ReplicaStatus } from '../../src/node/api.js';
import type { ClusterResponse, ControlMethod, ControlMethods, AdminRequest } from '../../src/ports/index.js';
import {
  nodePorts,
  saysReady,
  startCluster,
  until,
  type Ports,
  type Sandbox,
} from '../processes/process-cluster.js';
import type { ClusterAccess } from './access.js';
import type { Ailments } from './ailments.js';
import { flipBit, oldEnoughLogs } from './bit-flips.js';
import { ChaosNode } from './chaos-node.js';
import { cutPower } from './durable-notes.js';
import { Links, PROXY_HOST } from './links.js';
import { shardsWithSlots } from '../slot-ranges.js';
import { findLocks } from '../verdict/check-locks.js';
import { findZombies } from '../verdict/check-zombies.js';

/** At the start of a run. */
const SHARDS = 16;
const CALL_MS = 5_000;
const READY_MS = 60_000;
const PLAN_MS = 120_000;
/** All replicas of a node move, while others are hurt. */
const REMOVAL_MS = 300_000;
/** As a supervisor would wait before it starts a process again. */
const AGAIN_MS = 500;
/** A node that is not empty by then, since others are hurt, is let in again half-way. */
const DRAIN_MS = 40_000;
/** Between two looks at the cluster. */
const LOOK_AGAIN_MS = 250;
/** Exit codes of a server (docs/reference/cli.md). */
const DISK_FAILED = 74;
const REFUSED = 78;
/** An fsync takes this long when the power goes. */
const HELD_MS = [30, 300] as const;
/** From a look at the logs to the kill before a bit is flipped in them: many times what the watermark is behind. */
const WATERMARK_MS = 500;

/** What all nodes of a run are alike in. */
export interface ServerKind {
  /** The build that they run. */
  readonly program: string;
  /** Flags besides those that every node has. */
  readonly settings: readonly string[];
  readonly access: ClusterAccess;
}

export class ChaosCluster {
  readonly links = new Links();
  /** Nodes that ended by themselves, or badly: the run goes on, and has failed. */
  readonly mishaps: string[] = [];
  private readonly control: ReturnType<ClusterAccess['createControl']>;
  /** By place; the id of the node that runs there is in `ids`. */
  private readonly nodes: ChaosNode[] = [];
  private readonly ids: number[] = [];
  /** Places of nodes whose disks were damaged: they may abort later on, and refuse their directory after that. */
  private readonly damaged = new Set<number>();
  /** Places of nodes that were stopped, and not started since. */
  private readonly stopped = new Set<number>();
  /** Data directories of all nodes that there ever were. */
  private readonly folders: string[] = [];

  private constructor(
    private readonly sandbox: Sandbox,
    readonly note: (line: string) => void,
    private readonly server: ServerKind,
  ) {
    this.control = server.access.createControl();
  }

  /** Started, founded, and led: a busy machine may take a while for that. */
  static async begin(
    sandbox: Sandbox,
    size: number,
    note: (line: string) => void,
    server: ServerKind,
  ): Promise<ChaosCluster> {
    const cluster = new ChaosCluster(sandbox, note, server);
    // A copy, since a build during the run replaces dist/.
    copyFileSync(path.join(sandbox.program, '../../chaos/preload.js'), cluster.preload);
    // Node ids go by address, hence by port, among nodes that found a cluster together.
    const ports = (await nodePorts(size)).sort((a, b) => a.grpc - b.grpc);
    for (const [i, own] of ports.entries()) {
      const join = ports.filter((other) => other !== own);
      cluster.nodes.push(cluster.newNode(i + 1, own, join));
      cluster.ids.push(i + 1);
      for (const port of [own.peer, own.grpc]) await cluster.links.add(port, i + 1);
    }
    await startCluster(sandbox, cluster.nodes, SHARDS, server.access.commandFlags);
    await until(async () => (await cluster.look()) !== null, 'somebody coordinates the cluster');
    for (const user of server.access.users)
      await until(async () => (await cluster.ask('users', user)) !== null, `there is a user ${user.name}`);
    return cluster;
  }

  private get preload(): string {
    return this.sandbox.path('preload.mjs');
  }

  get size(): number {
    return this.nodes.length;
  }

  /** Of the nodes themselves: clients of Redis' protocol go past the proxies. */
  get respAddresses(): string[] {
    return this.nodes.map(({ resp }) => resp);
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

  peerPort(place: number): number {
    return this.node(place).ports.peer;
  }

  logFiles(): string[] {
    return this.nodes.map(({ logFile }) => logFile);
  }

  /** A node survives an exception in a state machine, and a hand-over repeats a wrong copy, so only the logs show these. */
  machineFailures(): string[] {
    return this.logFiles()
      .filter((file) => existsSync(file))
      .flatMap(
        (file) =>
          /^.*((apply|a read) threw; |a hand-over's copy differs).*$/m.exec(
            readFileSync(file, 'utf8'),
          )?.[0] ?? [],
      );
  }

  dataFolders(): string[] {
    return this.nodes.map(({ folder }) => folder);
  }

  /** Also those of nodes that others took the place of. */
  allDataFolders(): readonly string[] {
    return this.folders;
  }

  /** Changes a setting of the whole cluster. */
  async configure(name: string, value: string): Promise<void> {
    const request = { action: 'set', name, value } as const;
    await until(async () => (await this.ask('config', request)) !== null, `${name} is ${value}`);
  }

  /** 0: the node does not run. */
  pids(): number[] {
    return this.nodes.map(({ running }) => (running === null || running.isEnded ? 0 : running.pid));
  }

  signal(place: number, signal: NodeJS.Signals): void {
    this.node(place).running?.process.kill(signal);
  }

  async stop(place: number, signal: NodeJS.Signals): Promise<void> {
    const node = this.node(place);
    const isKnown = this.damaged.has(place) || this.stopped.has(place);
    if (node.running?.isEnded === true && !isKnown)
      this.mishaps.push(`node ${place} ended by itself, with ${node.end}`);
    this.stopped.add(place);
    await node.kill(signal);
    if (signal === 'SIGTERM' && node.exitCode !== 0 && !isKnown)
      this.mishaps.push(`node ${place} was asked to stop, and ended with ${node.end}`);
  }

  /** Until it is ready. One that ends with `allowed` is started again, as a supervisor would. */
  async start(place: number, allowed?: number): Promise<void> {
    this.stopped.delete(place);
    this.node(place).start();
    await this.untilReady(place, allowed);
  }

  /** What is wrong with the disk and the clock of a node from now on; nothing else is. */
  ail(place: number, ailments: Partial<Ailments>): void {
    this.node(place).ail(ailments);
  }

  /** Its disk is full for a while; a node that ends itself for it is started again, and again. */
  async fillDisk(place: number, roomBytes: number, durationMs: number): Promise<void> {
    const node = this.node(place);
    node.ail({ roomBytes });
    const endMs = performance.now() + durationMs;
    while (performance.now() < endMs) {
      await sleep(AGAIN_MS);
      await this.startAgain(place, DISK_FAILED);
    }
    this.node(place).ail({});
    await this.untilReady(place, DISK_FAILED);
  }

  /**
   * In the middle of an fsync: kill -9, and what was not durable is gone. Without the wait there would hardly ever be
   * anything of that kind.
   */
  async cutPower(place: number, prng: Prng): Promise<void> {
    this.ail(place, { holdsSyncs: true });
    await sleep(prng.between(...HELD_MS));
    await this.stop(place, 'SIGKILL');
    this.ail(place, {});
    const tear = prng.chance(0.5) ? () => 0 : (bytes: number) => prng.between(0, bytes);
    for (const [file, bytes] of cutPower(this.node(place).folder, tear))
      this.note(`power cut: ${file.slice(this.sandbox.folder.length + 1)} lost ${bytes} bytes`);
  }

  /** Killed, a bit of its disk flipped, and started. */
  async corrupt(place: number, prng: Prng): Promise<void> {
    await this.keep(place);
    const node = this.node(place);
    const logs = oldEnoughLogs(node.folder);
    await sleep(WATERMARK_MS);
    await this.stop(place, 'SIGKILL');
    this.note(`node ${place}: flipped ${flipBit(node.folder, logs, prng) ?? 'nothing'}`);
    this.damaged.add(place);
    await this.start(place);
    await until(() => this.isWhole(place), `what node ${place} lost is replaced`, PLAN_MS);
    await this.keep(place);
  }

  /** A disk that fails again and again has its node drained. Here it is taken back: a run has more to damage there. */
  private async keep(place: number): Promise<void> {
    const id = this.ids[place - 1] ?? 0;
    const node = (await this.look())?.nodes.find((known) => known.id === id);
    if (node?.state === 'draining' || node?.state === 'drained')
      await this.wish({ action: 'undrain', node: id });
  }

  /** Whether each replica on a node is a voter that has all it acknowledged: until then its shard has one less. */
  private async isWhole(place: number): Promise<boolean> {
    const status = await this.askNode(this.node(place), 'status', {}, CALL_MS);
    const cluster = await this.look();
    if (status === null || cluster === null) return false;
    const { replicas } = JSON.parse(status.json) as { replicas: readonly ReplicaStatus[] };
    const here = new Set(replicas.map(({ group }) => group));
    const seats = cluster.shards.filter((shard) =>
      shard.replicas.some(({ node }) => node === this.ids[place - 1]),
    );
    return (
      seats.every(({ id }) => here.has(id)) &&
      replicas.every(
        ({ replica, suspect, configuration }) => suspect === null && configuration.voters.includes(replica),
      )
    );
  }

  /** 0: nobody says so. */
  async coordinator(): Promise<number> {
    return this.leaderOf(META_GROUP);
  }

  /** The place of the node that leads a group; 0 if none is known. */
  async leaderOf(group: number): Promise<number> {
    const cluster = await this.look();
    const node =
      group === META_GROUP ? cluster?.coordinator : cluster?.shards.find(({ id }) => id === group)?.leader;
    return this.ids.indexOf(node ?? 0) + 1;
  }

  /** As whoever coordinates tells it; null when nobody answers. */
  async look(): Promise<ClusterResponse | null> {
    return this.ask('cluster', { forwarded: false });
  }

  /** A replica of some shard goes to a node without one; false where that came to nothing. */
  async moveAnything(prng: Prng): Promise<boolean> {
    const cluster = await this.look();
    if (cluster === null) return false;
    const shard = prng.pick(shardsWithSlots(cluster.shards));
    const holders = shard.replicas.map(({ node }) => node);
    const spare = cluster.nodes.filter(({ id, state }) => state === 'up' && !holders.includes(id));
    if (spare.length === 0) return false;
    const answer = await this.wish({
      action: 'migrate',
      group: shard.id,
      from: prng.pick(holders),
      to: prng.pick(spare).id,
    });
    return answer !== null && answer.plan !== null;
  }

  /** Emptied, as far as that goes within a while, and let in again; false where that was refused. */
  async drainAndReturn(place: number): Promise<boolean> {
    const node = this.ids[place - 1] ?? 0;
    if ((await this.wish({ action: 'drain', node })) === null) return false;
    const endMs = performance.now() + DRAIN_MS;
    const isEmpty = async (): Promise<boolean> =>
      (await this.look())?.nodes.some(({ id, state }) => id === node && state === 'drained') === true;
    while (performance.now() < endMs && !(await isEmpty())) await sleep(LOOK_AGAIN_MS);
    await until(
      async () => (await this.wish({ action: 'undrain', node })) !== null,
      `node ${place} is let in again`,
      PLAN_MS,
    );
    return true;
  }

  /**
   * A new node joins, and one that is well is removed for good. In this order: a cluster with no more nodes than replicas
   * of each shard can't do without any of them (docs/operations/maintenance.md#remove-a-node).
   */
  async exchange(place: number): Promise<void> {
    const node = this.node(place);
    const id = this.ids[place - 1] ?? 0;
    const isDamaged = this.damaged.has(place);
    await this.join(place);
    await this.remove(id);
    await until(() => node.running?.isEnded === true, `the removed node ${id} ends`, READY_MS);
    if (node.exitCode !== 0 && !isDamaged) this.mishaps.push(`the removed node ${id} ended with ${node.end}`);
    this.forget(node);
  }

  /** Everything is at rest: all nodes ready, no plan open. */
  async settle(): Promise<void> {
    for (const place of this.damaged) await this.untilReady(place);
    for (const { number, running, end } of this.nodes)
      if (running?.isEnded === true) throw new Error(`node ${number} ended by itself, with ${end}`);
    await until(
      async () => (await Promise.all(this.nodes.map(saysReady))).every(Boolean),
      'all nodes are ready',
      READY_MS,
    );
    await until(
      async () => {
        const cluster = await this.look();
        return cluster?.plans.every(({ state }) => state === 'done' || state === 'aborted') === true;
      },
      'every plan has ended',
      PLAN_MS,
    );
  }

  /** Nodes that believe what is no longer true (chaos/verdict/check-zombies.ts), once that has not changed for a while. */
  zombies(withinMs: number): Promise<string[]> {
    return this.lastingProblems(findZombies, withinMs);
  }

  /** Locks and commit records of transactions across shards that are still there after this time. */
  locks(withinMs: number): Promise<string[]> {
    return this.lastingProblems(findLocks, withinMs);
  }

  private async lastingProblems(find: typeof findZombies, withinMs: number): Promise<string[]> {
    const endMs = performance.now() + withinMs;
    for (;;) {
      const cluster = await this.look();
      const answers = await Promise.all(this.nodes.map((node) => this.askNode(node, 'status', {}, CALL_MS)));
      const nodes = answers.flatMap((answer) =>
        answer === null ? [] : [JSON.parse(answer.json) as NodeStatus],
      );
      const found =
        cluster === null || nodes.length < this.size
          ? ['not every node tells what it has']
          : find(nodes, cluster.shards);
      if (found.length === 0 || performance.now() > endMs) return found;
      await sleep(LOOK_AGAIN_MS);
    }
  }

  /** Shards whose replicas differ, in words. */
  async verify(): Promise<string[]> {
    const cluster = await this.look();
    if (cluster === null) return ['nobody tells which shards there are'];
    const problems: string[] = [];
    for (const { id } of shardsWithSlots(cluster.shards)) {
      const answer = await this.ask('verify', { group: id, timeoutMs: 20_000 }, 25_000);
      const wrong = answer?.replicas.filter(({ verdict }) => verdict !== 'equal') ?? [];
      if (answer === null) problems.push(`shard ${id}: not verified`);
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
    const { sandbox, preload, server, folders } = this;
    const folder = `n${place}-${folders.length}`;
    const node = new ChaosNode({ sandbox, place, ports, join, preload, folder, ...server });
    folders.push(node.folder);
    return node;
  }

  /** Nobody is at home there any more. */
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
        await sleep(AGAIN_MS);
        await this.startAgain(place, allowed);
      }
      return saysReady(this.node(place));
    };
    await until(isBack, `node ${place} is ready again`, READY_MS);
  }

  /** As a supervisor would. Where a damaged directory is refused for good, a new node takes its place. */
  private async startAgain(place: number, allowed?: number): Promise<void> {
    const node = this.node(place);
    if (node.running?.isEnded !== true) return;
    const isDamaged = this.damaged.has(place);
    if (isDamaged && node.exitCode === REFUSED) return this.replace(place);
    if (node.exitCode !== allowed && !(isDamaged && node.hasAborted))
      throw new Error(`node ${place} ended with ${node.end}`);
    node.start();
  }

  /** Follows docs/operations/maintenance.md#replace-a-failed-node: a new node joins, and then the old node is removed. */
  private async replace(place: number): Promise<void> {
    const lost = this.ids[place - 1] ?? 0;
    this.note(`node ${place} (id ${lost}) refuses its directory: a new one takes its place`);
    this.forget(this.node(place));
    await this.join(place);
    await this.remove(lost);
  }

  /** A new node, with an empty directory, at the place of one that ended for good, or is about to be removed. */
  private async join(place: number): Promise<void> {
    const old = this.node(place);
    this.damaged.delete(place);
    const [ports] = await nodePorts(1);
    if (ports === undefined) throw new Error('no free ports');
    for (const port of [ports.peer, ports.grpc]) await this.links.add(port, place);
    const join = this.nodes.filter((other) => other !== old).map((other) => other.ports);
    const node = this.newNode(place, ports, join);
    this.nodes[place - 1] = node;
    node.start();
    await this.untilReady(place);
    const address = `${PROXY_HOST}:${ports.grpc}`;
    await until(
      async () => {
        const members = (await this.look())?.nodes ?? [];
        this.ids[place - 1] = members.find(({ addresses }) => addresses.grpc === address)?.id ?? 0;
        return this.ids[place - 1] !== 0;
      },
      `the new node ${place} is a member`,
      READY_MS,
    );
  }

  private async remove(node: number): Promise<void> {
    await until(
      async () => (await this.wish({ action: 'remove', node })) !== null,
      `the removal of node ${node} begins`,
      PLAN_MS,
    );
    await until(
      async () => {
        const members = (await this.look())?.nodes;
        return members?.every(({ id, state }) => id !== node || state === 'removed') === true;
      },
      `node ${node} is removed`,
      REMOVAL_MS,
    );
  }

  /** Null if it was refused, or nobody answered. */
  wish(what: AdminRequest): Promise<ControlMethods['manage']['response'] | null> {
    return this.ask('manage', { ...what, dryRun: false, forwarded: false });
  }

  /** The first answer of any node. */
  private async ask<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs = CALL_MS,
  ): Promise<ControlMethods[M]['response'] | null> {
    for (const node of this.nodes) {
      const answer = await this.askNode(node, method, request, deadlineMs);
      if (answer !== null) return answer;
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
