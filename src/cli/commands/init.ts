/** `quorate init`: creates a cluster from the nodes that are waiting to be initialized. */
import type { Command } from 'commander';

import { QuorateError, type NodeAddresses } from '../../base/index.js';
import type { InitResponse } from '../../ports/index.js';
import { count, durationText } from '../../operations/text.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { showProgress } from '../runtime/progress.js';

/** Time allowed for creating the shards and responding, once there are enough nodes. */
const ANSWER_MS = 30_000;
const WAIT_MS = 30_000;
/**
 * How long to wait for the first response if `--wait` isn't given. Long enough for a server that has just started, and
 * short enough to report a wrong address quickly.
 */
const FIRST_ANSWER_MS = 5_000;
const RETRY_MS = 250;
/** A refused connection and the pause after it take less time than this. */
const REFUSED_MS = 2_000;

interface InitOptions {
  readonly shards: number;
  readonly replicas: number;
  readonly wait?: number;
  readonly allowFewer?: boolean;
}

export function define(init: Command, { cluster }: CommandSetup): void {
  cluster
    .define(
      init,
      async (run, options: InitOptions) => {
        const created = await new ClusterCreation(run, options).run();
        run.print(created, describeCluster(created));
      },
      {
        examples: ['quorate init --endpoint 10.0.0.1:7600', 'quorate init --shards 8 --replicas 5'],
        timeoutMs: ANSWER_MS,
        timeoutHelp: 'how long to wait for the response once there are enough nodes',
        waits: 'own',
      },
    )
    .option(
      '--shards <COUNT>',
      'number of shards to start with; they split as they grow',
      countBetween(1, 4096),
      1,
    )
    .option('--replicas <COUNT>', 'replicas per shard', countBetween(1, 9), 3)
    .option(
      '--wait <DURATION>',
      'how long to wait until enough nodes are up, such as 500ms or 2m (default: 30s, or 5s if no node responds)',
      durationMs,
    )
    .option('--allow-fewer', 'create the cluster even with too few nodes; it will tolerate fewer failures')
    .addHelpText('after', '\nA cluster is created only once. Running init again fails.');
}

/** Retries until a node responds, so that one shell command line can start the servers and create the cluster. */
class ClusterCreation {
  private readonly beganMs: number;
  private readonly waitMs: number;
  /** Why the last call didn't reach any node. */
  private unreachable = '';
  private askedAtMs = 0;

  constructor(
    private readonly command: CommandRun,
    private readonly options: InitOptions,
  ) {
    this.beganMs = command.deps.tty.monoMs();
    this.waitMs = options.wait ?? WAIT_MS;
  }

  run(): Promise<InitResponse> {
    return showProgress(this.command, this.ask(), this.beganMs, () => this.progress());
  }

  private async ask(): Promise<InitResponse> {
    const { shards, replicas, allowFewer, wait = FIRST_ANSWER_MS } = this.options;
    const { deps, timeoutMs } = this.command;
    for (;;) {
      const waitMs = this.leftMs(this.waitMs);
      const request = { shards, replicas, waitMs, allowFewer: allowFewer === true };
      this.askedAtMs = deps.tty.monoMs();
      try {
        return await this.command.call('init', request, waitMs + timeoutMs, interrupted);
      } catch (error) {
        const mayStart = QuorateError.is(error) && error.code === 'UNAVAILABLE';
        if (!mayStart || this.leftMs(wait) === 0) throw error;
        this.unreachable = error.message;
      }
      await deps.tty.sleep(RETRY_MS);
    }
  }

  private leftMs(ofMs: number): number {
    return Math.max(0, Math.ceil(this.beganMs + ofMs - this.command.deps.tty.monoMs()));
  }

  private progress(): string {
    const { wait = FIRST_ANSWER_MS, replicas } = this.options;
    const isRefused = this.command.deps.tty.monoMs() - this.askedAtMs < REFUSED_MS;
    if (this.unreachable !== '' && isRefused)
      return `${this.unreachable}; waiting up to ${durationText(this.leftMs(wait))} for it to start`;
    const leftMs = this.leftMs(this.waitMs);
    const waiting = `, waiting up to ${durationText(leftMs)} for ${count(replicas, 'node')} to start`;
    return `creating the cluster${leftMs > 0 ? waiting : ''}`;
  }
}

function interrupted(): QuorateError {
  const what =
    'interrupted: the node keeps waiting for other nodes, and creates the cluster once there are enough';
  return new QuorateError('OUTCOME_UNKNOWN', what, {
    next: 'run `quorate status` to see whether the cluster was created',
  });
}

function describeCluster(cluster: InitResponse): string[] {
  return [
    `cluster ${cluster.clusterId}: ${count(cluster.nodes.length, 'node')}, ${count(cluster.shards, 'shard')}, ${count(cluster.replicas, 'replica')} per shard`,
    ...cluster.nodes.map(({ id, addresses }) => `  node ${id}: ${describeAddresses(addresses)}`),
  ];
}

/** Listeners that a node doesn't have are left out. */
function describeAddresses({ grpc, resp, respMoved, http }: NodeAddresses): string {
  return [
    ['gRPC', grpc],
    ['RESP', resp],
    ['Redis Cluster', respMoved],
    ['HTTP', http],
  ]
    .filter(([, address]) => address !== '')
    .map(([name, address]) => `${name} ${address}`)
    .join(', ');
}
