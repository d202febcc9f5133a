/** Fills nodes that run in memory cgroups, and floods them (docs/internals/testing.md#the-memory-limit-run). */
import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';

import { ReplyError, RespClient } from '../../chaos/clients/resp-client.js';
import {
  createNodes,
  startCluster,
  until,
  type Sandbox,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';
import { TestAuthority } from '../support/certificates.js';
import { untilServing } from '../support/processes/live-node.js';
import { MemoryGroup } from './cgroup.js';
import { Clients, FLOODS, VALUES, type FloodName } from './floods.js';

const MIB = 1024 * 1024;
/** Any closer to the limit, and the kernel evicts the program's code. */
const FREE_BYTES_MIN = 16 * MIB;
const SAMPLE_MS = 10;
const FILLER_BYTES = 100_000;
const FILLERS_AT_ONCE = 16;
/** This many bytes are deleted from the full cluster, so that the floods' writes can succeed. */
const WRITABLE_BYTES = 28 * MIB;
/** A node that hasn't replied for this long counts as frozen, however busy the machine is. */
const FROZEN_MS = 60_000;

export interface Setup {
  readonly limitMib: number;
  readonly floods: readonly FloodName[];
  /** Multiplies the number of each flood's clients. */
  readonly scale?: number;
  readonly nodeCount?: number;
  readonly processes?: number;
  readonly hasTls?: boolean;
  /** If false, cgroups v1 don't count socket buffers, so the node accepts more connections. */
  readonly countsSockets?: boolean;
}

const text = (bytes: number): string => randomBytes(bytes).toString('base64').slice(0, bytes);

export class LimitRun {
  nodes: readonly ServerNode[] = [];
  private groups: MemoryGroup[] = [];
  private ca: string | undefined;

  constructor(
    private readonly sandbox: Sandbox,
    private readonly setup: Setup,
  ) {}

  async start(): Promise<void> {
    const { sandbox } = this;
    const { limitMib, nodeCount = 1, processes = 1, hasTls = false } = this.setup;
    const flags = ['--http-api', 'on', '--processes', String(processes)];
    if (hasTls) flags.push(...(await this.createCertificates()));
    if (nodeCount === 1) flags.push('--single', '--shards', String(processes));
    this.nodes = await createNodes(sandbox, nodeCount, flags);
    for (const node of this.nodes) {
      const group = new MemoryGroup(limitMib * MIB, this.setup.countsSockets);
      this.groups.push(group);
      node.wrap = group.wrap;
      if (nodeCount > 1) continue;
      node.start();
      await untilServing(node);
    }
    if (nodeCount > 1) await startCluster(sandbox, this.nodes, 1);
    await this.fill();
  }

  /** Returns what was measured, and the checks that have failed. */
  async flood(name: FloodName, floodMs: number): Promise<{ summary: string; failures: string[] }> {
    const { limitMib, scale = 1 } = this.setup;
    const failures: string[] = [];
    const clients = new Clients(
      this.nodes.map(({ ports }) => ports),
      this.ca,
    );
    const other = await this.connect();
    let peakBytes = 0;
    let slowestMs = 0;
    let askedMs = performance.now();
    let endMs = Infinity;
    const sampling = setInterval(() => {
      for (const group of this.groups) peakBytes = Math.max(peakBytes, group.usedBytes);
      if (performance.now() - askedMs > FROZEN_MS) other.close();
    }, SAMPLE_MS);
    const serveOther = async (): Promise<boolean> => {
      askedMs = performance.now();
      const reply = await other.call('INCR', 'counter');
      slowestMs = Math.max(slowestMs, performance.now() - askedMs);
      // On a slow machine, a command may time out behind the flood's commands.
      return !(reply instanceof ReplyError) && performance.now() >= endMs;
    };
    try {
      await Promise.all([
        FLOODS[name](clients, scale).then(() => (endMs = performance.now() + floodMs)),
        until(serveOther, 'another client is served during the flood'),
      ]);
      clients.close();
      await until(() => this.servesNewClient(), 'a new client is served after the flood');
    } catch (error) {
      failures.push(`another client wasn't served: ${String(error)}`);
    } finally {
      clearInterval(sampling);
      clients.close();
      other.close();
    }
    if (this.wasKilled) failures.push('the kernel killed a process');
    else if (this.hasNodeEnded) failures.push('a node has exited');
    if (peakBytes > limitMib * MIB - FREE_BYTES_MIN) failures.push('the memory reached its limit');
    const summary = `peak ${Math.round(peakBytes / MIB)} of ${limitMib} MiB, slowest reply ${Math.round(slowestMs)} ms`;
    return { summary, failures };
  }

  get hasNodeEnded(): boolean {
    return this.wasKilled || this.nodes.some(({ running }) => running?.isEnded === true);
  }

  private get wasKilled(): boolean {
    return this.groups.some(({ killCount }) => killCount > 0);
  }

  /** Call this after closing the sandbox. */
  async removeGroups(): Promise<void> {
    for (const group of this.groups.splice(0)) await group.remove();
  }

  private async createCertificates(): Promise<string[]> {
    const files = await (await TestAuthority.create()).issue(['127.0.0.1']);
    const flags = (['cert', 'key', 'ca'] as const).flatMap((name) => {
      writeFileSync(this.sandbox.path(name), files[name], { mode: 0o600 });
      return [`--tls-${name}`, this.sandbox.path(name)];
    });
    this.ca = readFileSync(this.sandbox.path('ca'), 'utf8');
    return flags;
  }

  private connect(): Promise<RespClient> {
    return RespClient.connect(this.nodes[0]?.resp ?? '', this.ca);
  }

  private async servesNewClient(): Promise<boolean> {
    if (this.hasNodeEnded) throw new Error('a node has exited');
    const client = await this.connect().catch(() => null);
    const reply = await client?.call('GET', 'medium').catch(() => null);
    client?.close();
    return typeof reply === 'string' && reply.length === VALUES.medium;
  }

  /** A full node has the least memory to spare. */
  private async fill(): Promise<void> {
    const client = await this.connect();
    for (const [key, bytes] of Object.entries(VALUES)) {
      const value = text(bytes);
      await until(async () => (await client.call('SET', key, value)) === 'OK', `${key} is written`);
    }
    const filler = text(FILLER_BYTES);
    let count = 0;
    for (let isFull = false; !isFull;) {
      const writes = Array.from({ length: FILLERS_AT_ONCE }, () => ['SET', `filler:${count++}`, filler]);
      const replies = await client.callAll(writes);
      isFull = replies.every((reply) => reply instanceof ReplyError && reply.text.startsWith('OOM'));
    }
    for (let i = 0; i < WRITABLE_BYTES / FILLER_BYTES; i++) await client.call('DEL', `filler:${i}`);
    client.close();
  }
}
