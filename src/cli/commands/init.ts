/** `quorate init`: creates a cluster from the nodes that are waiting to be initialized. */
import { existsSync } from 'node:fs';
import type { Command } from 'commander';

import { QuorateError, type NodeAddresses } from '../../foundation/base/index.js';
import type { InitResponse } from '../../foundation/ports/index.js';
import { textOfFile } from '../../foundation/base/text-files/index.js';
import { Interrupt, orFailure, usageError } from '../../operations/cluster.js';
import { mayRetry, retryWhile } from '../../operations/retries.js';
import { count, durationText } from '../../operations/text.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { clusterIdAtEndpoints } from '../runtime/membership-probe.js';
import { showProgress } from '../runtime/progress.js';
import { readUserFile } from '../runtime/user-files.js';

/** Time allowed for creating the shards and responding, once there are enough nodes. */
const REPLY_MS = 30_000;
const WAIT_MS = 30_000;
/**
 * How long to wait for the first response if `--wait` isn't given. Long enough for a server that has just started, and
 * short enough to report a wrong address quickly.
 */
const FIRST_REPLY_MS = 5_000;
/** A call that has been pending for longer than this has reached a node, because a refused connection fails sooner. */
const REJECTED_MS = 2_000;
/**
 * With `--if-needed`, how long the node that receives an `init` request may wait for the other nodes to start. The time
 * is short, so that the node doesn't keep waiting long after this command has exited.
 */
const ATTEMPT_MS = 5_000;
const ATTEMPT_PAUSE_MS = 1_000;

interface InitOptions {
  readonly shards: number;
  readonly replicas: number;
  readonly wait?: number;
  readonly allowFewer?: boolean;
  readonly nodes?: number;
  readonly ifNeeded?: boolean;
  readonly record?: string;
}

export function define(init: Command, { cluster }: CommandSetup): void {
  cluster
    .define(
      init,
      async (run, options: InitOptions) => {
        checkOptions(options);
        if (options.ifNeeded === true) return createIfNeeded(run, options);
        const created = await new ClusterCreation(run, options).run();
        run.print(created, describeCluster(created));
      },
      {
        examples: [
          'quorate init --endpoint 10.0.0.1:7600',
          'quorate init --nodes 3 --if-needed --wait 10m --endpoint n1:7600,n2:7600,n3:7600',
          'quorate init --shards 8 --replicas 5',
        ],
        timeoutMs: REPLY_MS,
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
    .option(
      '--nodes <COUNT>',
      'create the cluster only if this many nodes are up and none belongs to a cluster',
      countBetween(1, 1000),
    )
    .option(
      '--if-needed',
      'succeed without changes if an endpoint already belongs to a cluster; requires --nodes',
    )
    .option(
      '--record <FILE>',
      "write the cluster's id to this file, and never create a cluster if it has one; requires --if-needed",
    )
    .addHelpText(
      'after',
      '\nA cluster is created only once. Running init again fails, except with --if-needed.',
    );
}

function checkOptions({ nodes, replicas, allowFewer, ifNeeded, record }: InitOptions): void {
  if (record !== undefined && ifNeeded !== true) throw usageError('--record requires --if-needed');
  if (nodes === undefined && ifNeeded === true)
    throw usageError(
      '--if-needed requires --nodes, because a node that is down may already belong to a cluster',
    );
  if (nodes !== undefined && nodes < replicas && allowFewer !== true)
    throw usageError(
      `${replicas} replicas need ${replicas} nodes, but --nodes is ${nodes}`,
      `start more nodes, or pass --replicas ${nodes}`,
    );
}

/** Retries until a cluster exists, whether or not this command creates it (docs/design/cluster.md#orchestrators). */
async function createIfNeeded(run: CommandRun, options: InitOptions): Promise<void> {
  const { shards, replicas, nodes = 0, allowFewer = false, wait = WAIT_MS, record } = options;
  const { tty } = run.deps;
  const untilMs = tty.monoMs() + wait;
  const attempt = async (): Promise<void> => {
    const clusterId = await clusterIdAtEndpoints(run);
    if (clusterId !== '') {
      await writeRecord(run, record, clusterId);
      return run.print({ clusterId, created: false }, [`cluster ${clusterId} already exists`]);
    }
    requireNoRecord(record);
    const waitMs = Math.min(ATTEMPT_MS, Math.max(0, Math.ceil(untilMs - tty.monoMs())));
    const request = { shards, replicas, nodes, allowFewer, waitMs };
    const created = await run.call('init', request, waitMs + run.timeoutMs, interrupted);
    await writeRecord(run, record, created.clusterId);
    run.print({ ...created, created: true }, describeCluster(created));
  };
  const interrupt = new Interrupt(tty);
  try {
    for (let lastMessage = ''; ;) {
      const failure = await orFailure(attempt());
      if (!QuorateError.is(failure)) return;
      // If another process has just created the cluster, the next check of the endpoints finds it.
      const isFinal = !mayRetry(failure) && failure.code !== 'ALREADY_INITIALIZED';
      if (isFinal || tty.monoMs() >= untilMs) throw failure;
      if (failure.message !== lastMessage) run.printNote(`waiting: ${failure.message}`);
      lastMessage = failure.message;
      await Promise.race([tty.sleep(ATTEMPT_PAUSE_MS), interrupt.fired]);
      if (interrupt.hasFired) throw failure;
    }
  } finally {
    interrupt.dispose();
  }
}

function readRecord(file: string): string {
  return existsSync(file) ? readUserFile(file, textOfFile, 'check --record').trim() : '';
}

async function writeRecord(run: CommandRun, file: string | undefined, clusterId: string): Promise<void> {
  if (file !== undefined && readRecord(file) !== clusterId)
    (await run.deps.loadPlatform()).writeFiles({ file, content: `${clusterId}\n` });
}

/** Empty servers don't prove that there is no cluster, because its data may be on servers that aren't running. */
function requireNoRecord(file: string | undefined): void {
  const clusterId = file === undefined ? '' : readRecord(file);
  if (clusterId === '') return;
  throw new QuorateError(
    'REJECTED',
    `all servers are empty, but ${file} records that cluster ${clusterId} was created before`,
    {
      next: `start the servers that have its data; if all of its data is lost, delete ${file} to create a new cluster`,
    },
  );
}

/**
 * Sends the `init` request, and retries until a node responds. That way, one shell command line can start the servers
 * and create the cluster.
 */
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

  private ask(): Promise<InitResponse> {
    const { shards, replicas, nodes, allowFewer, wait = FIRST_REPLY_MS } = this.options;
    const { ports, timeoutMs } = this.command;
    const mayStart = ({ code, message }: QuorateError): boolean => {
      this.unreachable = message;
      return code === 'UNAVAILABLE' && this.leftMs(wait) > 0;
    };
    return retryWhile(ports, mayStart, () => {
      const waitMs = this.leftMs(this.waitMs);
      const request = {
        shards,
        replicas,
        waitMs,
        allowFewer: allowFewer === true,
        ...(nodes === undefined ? {} : { nodes }),
      };
      this.askedAtMs = ports.monoMs();
      return this.command.call('init', request, waitMs + timeoutMs, interrupted);
    });
  }

  private leftMs(ofMs: number): number {
    return Math.max(0, Math.ceil(this.beganMs + ofMs - this.command.deps.tty.monoMs()));
  }

  private progress(): string {
    const { wait = FIRST_REPLY_MS, replicas, nodes = replicas } = this.options;
    const isRejected = this.command.deps.tty.monoMs() - this.askedAtMs < REJECTED_MS;
    if (this.unreachable !== '' && isRejected)
      return `${this.unreachable}; waiting up to ${durationText(this.leftMs(wait))} for it to start`;
    const leftMs = this.leftMs(this.waitMs);
    const waiting = `, waiting up to ${durationText(leftMs)} for ${count(nodes, 'node')} to start`;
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

/** Formats a node's addresses, leaving out the listeners that it doesn't have. */
function describeAddresses({ grpc, resp, respMoved, respSentinel, http }: NodeAddresses): string {
  return [
    ['gRPC', grpc],
    ['RESP', resp],
    ['Redis Cluster', respMoved],
    ['Sentinel', respSentinel],
    ['HTTP', http],
  ]
    .filter(([, address]) => address !== '')
    .map(([name, address]) => `${name} ${address}`)
    .join(', ');
}
