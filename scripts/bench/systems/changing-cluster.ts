/** A cluster of server processes that a benchmark manages through its control calls. */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { createGrpcControlClient } from '../../../src/adapters/index.js';
import type {
  ClusterResponse,
  ControlMethod,
  ControlMethods,
  AdminRequest,
  ManageResponse,
} from '../../../src/foundation/ports/index.js';
import { freePorts } from '../../../chaos/processes/own-ports.js';
import { inDirectory, type BenchContext } from '../bench-context.js';
import type { Child, Children } from '../processes/children.js';

const PROGRAM = path.resolve('dist/bin/quorate.js');
const SHARDS = 16;
const CALL_MS = 10_000;
const STEP_MS_MAX = 300_000;
const POLL_MS = 200;
const RETRY_MS = 250;
const TRIES = 40;

interface Node {
  readonly grpc: string;
  readonly resp: string;
  readonly child: Child;
}

export class ChangingCluster {
  readonly nodes: Node[] = [];
  private readonly control = createGrpcControlClient();

  private constructor(
    private readonly children: Children,
    private readonly scratch: string,
    private readonly flags: readonly string[],
  ) {}

  /** Calls `use` with a new cluster of three nodes, which is stopped and deleted afterwards. */
  static run<T>(
    context: BenchContext,
    use: (cluster: ChangingCluster) => Promise<T>,
    { shards = SHARDS, flags = [] }: { shards?: number; flags?: readonly string[] } = {},
  ): Promise<T> {
    return inDirectory(context, async (directory) => {
      const cluster = new ChangingCluster(context.children, directory, flags);
      try {
        await cluster.create(shards);
        return await use(cluster);
      } finally {
        cluster.control.close();
        await Promise.all(cluster.nodes.map(({ child }) => child.stop()));
      }
    });
  }

  /** Starts three nodes, with every shard replicated on all of them. */
  private async create(shards: number): Promise<void> {
    for (let i = 0; i < 3; i++) await this.start();
    await this.ask('init', { shards, replicas: 3, waitMs: 30_000, allowFewer: false });
    await this.settled((cluster) => cluster.shards.every(({ leader }) => leader > 0));
    await this.ask('config', { action: 'set', name: 'shards.autoSplit', value: 'off' });
  }

  /** Starts another node, which joins the cluster. */
  private async start(): Promise<void> {
    const [grpc = '', peer = '', resp = '', http = ''] = (await freePorts(4)).map(
      (port) => `127.0.0.1:${port}`,
    );
    const number = this.nodes.length + 1;
    const join = this.nodes.length === 0 ? [] : ['--join', this.nodes.map((node) => node.grpc).join(',')];
    const listen = ['--grpc', grpc, '--peer', peer, '--resp', resp, '--http', http];
    const own = ['--watch-parent', '--data', path.join(this.scratch, `n${number}`), '--log-level', 'warn'];
    const args = [PROGRAM, 'server', ...own, ...listen, ...join, ...this.flags];
    const log = path.join(this.scratch, `n${number}.log`);
    const child = this.children.start('node', [process.execPath, ...args], log, this.scratch);
    this.nodes.push({ grpc, resp, child });
  }

  /** Sends the request to each node in turn until one responds. */
  async ask<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
  ): Promise<ControlMethods[M]['response']> {
    let problem = 'no node is running';
    for (let tries = 0; tries < TRIES; tries++) {
      for (const node of this.nodes) {
        if (node.child.hasExited) continue;
        const reply = await new Promise<ControlMethods[M]['response'] | null>((resolve, reject) =>
          this.control.call(node.grpc, method, request, CALL_MS, (failure, response) => {
            problem = failure?.message ?? problem;
            if (failure?.code === 'REJECTED') reject(new Error(problem));
            else resolve(response);
          }),
        );
        if (reply !== null) return reply;
      }
      await sleep(RETRY_MS);
    }
    throw new Error(`${method}: ${problem}`);
  }

  describeCluster(): Promise<ClusterResponse> {
    return this.ask('cluster', { forwarded: false, noWait: true });
  }

  manage(what: AdminRequest): Promise<ManageResponse> {
    return this.ask('manage', { ...what, dryRun: false, forwarded: false });
  }

  /** Waits until no plan is running and `isRight` returns true. */
  async settled(isRight: (cluster: ClusterResponse) => boolean): Promise<ClusterResponse> {
    const endMs = performance.now() + STEP_MS_MAX;
    while (performance.now() < endMs) {
      const cluster = await this.describeCluster();
      const isIdle = cluster.plans.every(({ state }) => state === 'done' || state === 'aborted');
      if (isIdle && isRight(cluster)) return cluster;
      await sleep(POLL_MS);
    }
    throw new Error(
      `the cluster did not settle in time: ${JSON.stringify((await this.describeCluster()).plans.at(-1))}`,
    );
  }
}
