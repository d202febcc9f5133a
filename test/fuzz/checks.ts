/**
 * The fuzzer's checks: no crash, no hang, no resource growth, and no effect on other connections. Each throws a
 * `Finding`.
 */
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { get } from 'node:http';
import { isDeepStrictEqual } from 'node:util';

import { GrpcClient } from '../support/clients/grpc-client.js';
import type { RespClient } from '../../chaos/clients/resp-client.js';
import { until, type ServerNode } from '../../chaos/processes/process-cluster.js';
import { basicLogin, connectAs } from './logins.js';

export const MIB = 1024 * 1024;

export class Finding extends Error {
  constructor(check: 'crash' | 'hang' | 'growth' | 'effect on another connection', text: string) {
    super(`${check}: ${text}`);
  }
}

export interface Limits {
  /**
   * How long to wait before reporting a hang. After an HTTP/2 error, a node keeps the socket for 50 s, until its ping
   * fails.
   */
  readonly timeoutMs: number;
  readonly heapGrowthBytesMax: number;
  /** Buffers hold the newest log entries and changes, up to their own limits. */
  readonly bufferGrowthBytesMax: number;
}

export const LIMITS: Limits = {
  timeoutMs: 90_000,
  heapGrowthBytesMax: 24 * MIB,
  bufferGrowthBytesMax: 128 * MIB,
};

export function checkRunning(nodes: readonly ServerNode[]): void {
  const ended = nodes.find(({ running }) => running?.isEnded);
  if (ended !== undefined)
    throw new Finding('crash', `node ${ended.number} has exited:\n${ended.log().slice(-2500)}`);
}

/** The HTTP API turns an exception into status 500. With other protocols, the node would exit. */
export function checkNoException(node: ServerNode): void {
  const line = node
    .log()
    .split('\n')
    .find((each) => /an HTTP API (request|stream) failed/.test(each));
  if (line !== undefined) throw new Finding('crash', `node ${node.number} has logged an exception:\n${line}`);
}

export async function inTime<T>(work: Promise<T>, what: string, { timeoutMs }: Limits): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Finding('hang', `${what} within ${timeoutMs} ms`)), timeoutMs);
  });
  return Promise.race([work, late]).finally(() => clearTimeout(timer));
}

/** An ordinary client for each protocol, whose replies must be exactly right. It never reconnects to the RESP port. */
export class Bystander {
  private count = 0;

  private constructor(
    private readonly node: ServerNode,
    private readonly resp: RespClient,
    private readonly grpc: GrpcClient,
  ) {}

  static async connect(node: ServerNode): Promise<Bystander> {
    return new Bystander(
      node,
      await connectAs('bystander', node.resp),
      new GrpcClient(node.grpc, basicLogin('bystander')),
    );
  }

  /** Deletes what earlier inputs wrote, so that data doesn't count as growth and no seed depends on an earlier seed. */
  async emptyCluster(): Promise<void> {
    await expectReply('FLUSHALL', this.resp.call('FLUSHALL'), 'OK');
    await expectReply('SCRIPT FLUSH', this.resp.call('SCRIPT', 'FLUSH'), 'OK');
    this.count = 0;
  }

  async check(): Promise<void> {
    this.count++;
    // The tags are in different shards.
    for (const key of ['{a}', '{b}', '{c}', '{d}'].map((tag) => `bystander${tag}`)) {
      await expectReply(`INCR ${key}`, this.resp.call('INCR', key), this.count);
      const read = this.grpc.call('Get', { key: Buffer.from(key) });
      await expectReply(
        `Get ${key}`,
        read.then(({ message, response }) => message || String(response['value'])),
        String(this.count),
      );
    }
    const status = new Promise((resolve, reject) => {
      get(`http://127.0.0.1:${this.node.ports.http}/healthz`, { agent: false }, (response) =>
        resolve(response.resume().statusCode),
      ).on('error', reject);
    });
    await expectReply('/healthz', status, 200);
  }

  close(): void {
    this.resp.close();
    this.grpc.close();
  }
}

async function expectReply(request: string, reply: Promise<unknown>, expected: unknown): Promise<void> {
  const got = await reply.catch(String);
  if (isDeepStrictEqual(got, expected)) return;
  throw new Finding(
    'effect on another connection',
    `${request} got ${JSON.stringify(got)} instead of ${JSON.stringify(expected)}`,
  );
}

export interface Usage {
  readonly heapBytes: number;
  readonly bufferBytes: number;
  readonly sockets: number;
}

/** Memory is measured after a garbage collection (report-memory.mjs). */
export async function usageOf(node: ServerNode, limits: Limits): Promise<Usage> {
  const { size } = statSync(node.logFile);
  const report = (): RegExpExecArray | null =>
    /memory in use: heap (\d+) buffers (\d+)\n/.exec(readFileSync(node.logFile).toString('utf8', size));
  node.running?.process.kill('SIGUSR2');
  const isReported = (): boolean => {
    checkRunning([node]);
    return report() !== null;
  };
  await until(isReported, 'a report', limits.timeoutMs).catch((error: unknown) => {
    throw error instanceof Finding
      ? error
      : new Finding('hang', `node ${node.number} doesn't report its memory`);
  });
  const [, heap, buffers] = report() ?? [];
  return { heapBytes: Number(heap), bufferBytes: Number(buffers), sockets: socketsOf(node) };
}

function socketsOf({ running }: ServerNode): number {
  const directory = `/proc/${running?.pid}/fd`;
  return readdirSync(directory).filter((fd) =>
    statSync(`${directory}/${fd}`, { throwIfNoEntry: false })?.isSocket(),
  ).length;
}

/** Nodes open connections to each other on demand. */
const SOCKET_GROWTH_MAX = 4;

/** Returns how much the node's resource usage has grown. */
export async function checkGrowth(node: ServerNode, before: Usage, limits: Limits): Promise<Usage> {
  const added = (): number => socketsOf(node) - before.sockets;
  await until(() => added() <= SOCKET_GROWTH_MAX, 'sockets close', limits.timeoutMs).catch(() => {
    throw new Finding('growth', `node ${node.number} keeps ${added()} more sockets`);
  });
  const now = await usageOf(node, limits);
  const growth = {
    heapBytes: now.heapBytes - before.heapBytes,
    bufferBytes: now.bufferBytes - before.bufferBytes,
    sockets: added(),
  };
  if (growth.heapBytes > limits.heapGrowthBytesMax || growth.bufferBytes > limits.bufferGrowthBytesMax) {
    throw new Finding('growth', `node ${node.number} has grown by ${growthText(growth)}`);
  }
  return growth;
}

export function growthText({ heapBytes, bufferBytes, sockets }: Usage): string {
  return `${(heapBytes / MIB).toFixed(1)} MiB of heap, ${(bufferBytes / MIB).toFixed(1)} MiB of buffers, ${sockets} sockets`;
}
