/** `quorate init`: founds a cluster of the nodes that wait for one. */
import type { Command } from 'commander';

import { QuorateError, type NodeAddresses } from '../../base/index.js';
import type { InitResponse } from '../../ports/index.js';
import { count, durationText } from '../../operations/text.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { showProgress } from '../runtime/progress.js';

/** Time to create the shards and to answer, once there are enough nodes. */
const ANSWER_MS = 30_000;
const WAIT_MS = 30_000;
/**
 * Without `--wait`: how long to wait for a first answer. A server that was just started answers by then, and a
 * wrong address is reported soon.
 */
const FIRST_ANSWER_MS = 5_000;
const RETRY_MS = 250;
/** A call that is refused takes less than this, with the pause behind it. */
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
        const founded = await new Founding(run, options).run();
        run.print(founded, describeCluster(founded));
      },
      {
        examples: ['quorate init --endpoint 10.0.0.1:7600', 'quorate init --shards 8 --replicas 5'],
        timeoutMs: ANSWER_MS,
        timeoutHelp: 'how long to wait for the answer once there are enough nodes',
        waits: 'own',
      },
    )
    .option(
      '--shards <COUNT>',
      'number of shards to start with; they split as they grow',
      countBetween(1, 4096),
      1,
    )
    .option('--replicas <COUNT>', 'replicas of each shard', countBetween(1, 9), 3)
    .option(
      '--wait <DURATION>',
      'how long to wait for enough nodes, the asked one included: 500ms, 2m (default: 30s, 5s for a first answer)',
      durationMs,
    )
    .option('--allow-fewer', 'found it with the nodes that are there: it then survives fewer failures')
    .addHelpText('after', '\nA cluster is founded once; a second init is refused.');
}

/** Asks until a node answers, so that servers can be started and the cluster founded in one line of a shell. */
class Founding {
  private readonly beganMs: number;
  private readonly waitMs: number;
  /** Why the last call reached no node. */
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
      return `${this.unreachable}; ${durationText(this.leftMs(wait))} left for it to start`;
    const leftMs = this.leftMs(this.waitMs);
    const waiting = `, ${durationText(leftMs)} left for ${count(replicas, 'node')} to start`;
    return `founding the cluster${leftMs > 0 ? waiting : ''}`;
  }
}

function interrupted(): QuorateError {
  const what =
    'interrupted: the node continues to wait for others, and founds the cluster once there are enough';
  return new QuorateError('OUTCOME_UNKNOWN', what, { next: '`quorate status` shows whether there is one' });
}

function describeCluster(cluster: InitResponse): string[] {
  return [
    `cluster ${cluster.clusterId}: ${count(cluster.nodes.length, 'node')}, ${count(cluster.shards, 'shard')}, ${count(cluster.replicas, 'replica')} of each`,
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
