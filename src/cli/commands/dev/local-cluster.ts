/**
 * The lifecycle of a local cluster:
 *
 *   check directory and ports -> start nodes -> wait until they listen -> init (first run only) -> wait until ready
 *     -> write dev.json -> print the addresses -> report nodes that exit -> shut down the rest gracefully
 *
 * If a node exits before the cluster is ready, the other nodes are stopped and the reason is printed. If a node exits
 * later, the other nodes keep running, as in any cluster.
 */
import { createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import { EXIT_CODES, QuorateError } from '../../../foundation/base/index.js';
import { callControl, isAccessError } from '../../../operations/cluster.js';
import { parseStatus } from '../../../operations/node-status.js';
import { count } from '../../../operations/text.js';
import type { StatusResponse } from '../../../foundation/ports/index.js';
import {
  PORTS_PER_PROCESS,
  PROCESS_PORTS_OFFSET,
  PROCESSES_MAX,
  readClusterSetting,
  declarationIgnoredBy,
  DECLARED_NAMES,
  declaringWordsOf,
  flagOf,
  readDeclaredRules,
  splitDeclaredRules,
  type DeclaredRules,
  type DeclaredSetting,
} from '../../../foundation/settings/index.js';
import type { CliDeps, Platform } from '../../runtime/cli-deps.js';
import { EXIT } from '../../runtime/exit-codes.js';
import {
  commandLine,
  findServers,
  NodeProcess,
  restartCommand,
  signalServers,
  stopServers,
  waitForOrphans,
  type Launcher,
} from './children.js';
import {
  everyNodePath,
  findRunning,
  forgetRunning,
  hasNodeData,
  inspectDirectory,
  isAlive,
  nodeDirectories,
  prepareDirectory,
  wipeDirectory,
  writeRunning,
} from './data-directory.js';
import {
  checkPorts,
  decideShape,
  DEFAULT_REPLICAS,
  DEV_HOST,
  DEV_LISTENERS,
  planNodes,
  type ClusterShape,
  type DevOptions,
  type PlannedNode,
  type Rejection,
} from './plan.js';

const POLL_MS = 100;
const STATUS_DEADLINE_MS = 2_000;
const INIT_WAIT_MS = 30_000;
const INIT_DEADLINE_MS = 60_000;
/** If startup takes longer than this, print what it is waiting for. */
const PROGRESS_MS = 2_000;
/** The number of ports that a server needs if it runs the maximum number of processes. */
const PROCESS_PORTS_MAX = PROCESSES_MAX * PORTS_PER_PROCESS;
const OTHER_DIRECTORY = 'choose a different directory with --data DIR';

export async function runLocalCluster(options: DevOptions, deps: CliDeps): Promise<number> {
  const platform = await deps.loadPlatform();
  const prepared = await prepare(options, platform);
  if ('problem' in prepared) {
    deps.printError(`quorate: ${prepared.problem}`);
    deps.printError(`  next: ${prepared.next}`);
    return prepared.exitCode;
  }
  return new LocalCluster(options, prepared.shape, prepared.nodes, { ...deps, platform }).run();
}

type Prepared =
  | { readonly shape: ClusterShape; readonly nodes: readonly PlannedNode[] }
  | (Rejection & { readonly exitCode: number });

/** In their stored form. `prepare` has reported those that can't be read. */
function declaredIn(options: DevOptions): DeclaredSetting[] {
  const named = DECLARED_NAMES.flatMap((name) => {
    const read = readClusterSetting(name, options.declared?.[name] ?? '');
    return read.ok ? [{ name, value: read.value }] : [];
  });
  return [...named, ...rulesIn(options).settings];
}

function rulesIn({ rules = [], storage = 'disk' }: DevOptions): DeclaredRules {
  return readDeclaredRules(rules.flatMap(splitDeclaredRules), storage);
}

/** Checks everything that can be checked before a process is started or a file changed. */
async function prepare(options: DevOptions, platform: Platform): Promise<Prepared> {
  for (const name of DECLARED_NAMES) {
    const value = options.declared?.[name];
    const read = value === undefined ? null : readClusterSetting(name, value);
    if (read?.ok === false)
      return {
        problem: read.problem,
        next: `pass one of those values to --${flagOf(name)}`,
        exitCode: EXIT_CODES.usage,
      };
  }
  const [ruleProblem] = rulesIn(options).problems;
  if (ruleProblem !== undefined) {
    const next = 'pass one --rule for each prefix, such as --rule "rows:*,evict=lfu,ttl=1h"';
    return { problem: `--rule: ${ruleProblem}`, next, exitCode: EXIT_CODES.usage };
  }
  const directory = inspectDirectory(options.data);
  if (directory.kind === 'foreign') {
    return { problem: directory.problem, next: OTHER_DIRECTORY, exitCode: EXIT_CODES.rejected };
  }
  const runningPid = await findUser(options.data, platform);
  if (runningPid !== 0) {
    const problem = `${options.data} is in use by process ${runningPid}`;
    return {
      problem,
      next: `stop the cluster that is running there, or ${OTHER_DIRECTORY}`,
      exitCode: EXIT_CODES.rejected,
    };
  }
  const stored =
    directory.kind === 'ours' && !options.fresh && hasNodeData(options.data) ? directory.shape : null;
  // An in-memory cluster leaves an earlier cluster's data on disk untouched.
  const isInMemory = options.storage === 'memory';
  const kept = isInMemory ? null : stored;
  const asked =
    kept === null && options.processes !== undefined ? { nodes: 1, ...options.asked } : options.asked;
  const decided = decideShape(asked, kept, options.data);
  if (!decided.ok) return { ...decided, exitCode: EXIT_CODES[decided.kind] };
  const nodes = planNodes(options, decided.shape.nodes);
  const portProblem = checkPorts(nodes);
  if (portProblem !== null) return { ...portProblem, exitCode: EXIT_CODES.usage };
  const taken = await findPortInUse(nodes);
  if (taken !== null) return { ...taken, exitCode: EXIT_CODES.port_in_use };
  if (options.fresh && directory.kind === 'ours') wipeDirectory(options.data);
  prepareDirectory(
    platform,
    options.data,
    isInMemory ? (stored ?? decided.shape) : decided.shape,
    nodes.map((node) => node.logFile),
  );
  return { shape: decided.shape, nodes };
}

/**
 * Returns the pid of a server that uses this directory, or 0 if there is none. The process list is preferred, because
 * `dev.json` is missing while a cluster starts, and outdated after it was killed.
 */
async function findUser(data: string, platform: Platform): Promise<number> {
  if (!platform.CAN_LIST_PROCESSES) return findRunning(data);
  const directories = everyNodePath(data);
  await waitForOrphans(platform, directories);
  return findServers(platform, directories)[0] ?? 0;
}

class LocalCluster {
  private children: readonly NodeProcess[] = [];
  private phase: 'starting' | 'ready' | 'stopping' = 'starting';
  private wasReady = false;
  private exitCode = 0;
  private lastProgress = '';
  private progressAtMs = performance.now() + PROGRESS_MS;
  /** Ends the run. */
  private finish: () => void = () => undefined;

  constructor(
    private readonly options: DevOptions,
    private readonly shape: ClusterShape,
    private readonly nodes: readonly PlannedNode[],
    private readonly deps: CliDeps & Launcher,
  ) {}

  async run(): Promise<number> {
    const over = new Promise<void>((resolve) => {
      this.finish = resolve;
    });
    const unwatch = watchForEnd(this.deps.platform.STOP_SIGNALS, {
      onEnd: (why) => {
        this.printNote(`${why}: shutting down the nodes gracefully (press Ctrl-C again to kill them)`);
        this.finish();
      },
      onEndNow: () => {
        signalServers(this.deps.platform, this.vacatedDirectories(), 'SIGKILL');
        this.children.forEach((child) => child.kill());
      },
    });
    this.printNote(
      `starting ${count(this.shape.nodes, 'node')} ` +
        (this.isInMemory
          ? `in memory, with logs in ${this.options.data}`
          : `with data and logs in ${this.options.data}`),
    );
    this.children = this.nodes.map(
      (node) =>
        new NodeProcess(
          node,
          this.deps,
          this.nodes.filter((other) => other !== node),
          [...this.storageFlags(node), ...this.processFlags(node), ...this.declaredFlags],
          (child) => this.onChildEnd(child),
        ),
    );
    const starting = this.bringUp().catch((error: unknown) => this.failStart(error));
    await over;
    this.phase = 'stopping';
    await this.stopAll();
    await starting;
    unwatch();
    return this.exitCode;
  }

  /** Without `--replicas`, a cluster of one or two nodes gets the usual number if more servers join it. */
  private get wantedReplicas(): number {
    const { nodes, replicas } = this.shape;
    const isDefault =
      this.options.asked.replicas === undefined && replicas === Math.min(DEFAULT_REPLICAS, nodes);
    return isDefault ? DEFAULT_REPLICAS : replicas;
  }

  private get isInMemory(): boolean {
    return this.options.storage === 'memory';
  }

  /**
   * Returns a server's flags for running several processes. Without `--processes`, a server uses the value stored in
   * its data directory.
   */
  private processFlags({ number }: PlannedNode): string[] {
    const { processes, basePorts, baseProcessPort = basePorts.grpc + PROCESS_PORTS_OFFSET } = this.options;
    if (processes === undefined) return [];
    return [
      '--processes',
      processes,
      '--process-ports',
      String(baseProcessPort + (number - 1) * PROCESS_PORTS_MAX),
    ];
  }

  private storageFlags({ addresses }: PlannedNode): string[] {
    if (!this.isInMemory) return [];
    const { nodes, shards } = this.shape;
    const replicas = this.wantedReplicas;
    const alone = nodes === 1 ? ['--join', addresses.grpc] : [];
    return ['--storage', 'memory', '--shards', String(shards), '--replicas', String(replicas), ...alone];
  }

  private get declaredFlags(): string[] {
    return declaredIn(this.options).flatMap(declaringWordsOf);
  }

  private async bringUp(): Promise<void> {
    const statuses = await this.waitForAll('to listen', () => true);
    if (!statuses) return;
    if (!this.isInMemory && statuses.every((status) => status.clusterId === '')) await this.createCluster();
    const ready = await this.waitForAll('to be ready', (status) => status.ready);
    if (ready) for (const setting of declaredIn(this.options)) await this.checkDeclared(setting);
    if (!ready || this.phase !== 'starting') return;
    this.phase = 'ready';
    this.wasReady = true;
    writeRunning(
      this.deps.platform,
      this.options.data,
      this.children.map(({ node, pid }, i) => ({
        id: ready[i]?.nodeId ?? node.number,
        pid,
        grpc: node.addresses.grpc,
        resp: node.addresses.resp,
        moved: node.addresses.moved,
        sentinel: node.addresses.sentinel,
        http: node.addresses.http,
        data: node.directory,
      })),
    );
    this.deps.print(
      `quorate: ready, ${count(this.shape.nodes, 'node')}, ${count(this.shardCount(ready[0]), 'shard')}` +
        (this.isInMemory ? ', storage in memory only' : ''),
    );
    this.printProcesses(ready[0]);
    this.printAddresses();
    this.printExamples();
  }

  /** The flag doesn't change a cluster that exists, and the nodes say so only in their log files. */
  private async checkDeclared(asked: DeclaredSetting): Promise<void> {
    const { name } = asked;
    const first = this.nodes[0]?.addresses.grpc ?? '';
    const request = { action: 'get', name, value: '' } as const;
    try {
      const { settings } = await callControl(this.deps.control, first, 'config', request, INIT_DEADLINE_MS);
      const ignored = declarationIgnoredBy({ settings }, asked);
      if (ignored !== null) this.printNote(`${ignored}, or start again with --fresh`);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      this.printNote(`can't check that the cluster's ${name} is ${asked.value}: ${error.message}`);
    }
  }

  private async createCluster(): Promise<void> {
    const { nodes, shards, replicas } = this.shape;
    const first = this.nodes[0]?.addresses.grpc ?? '';
    this.printNote(
      `creating the cluster: ${count(shards, 'shard')}, ${count(replicas, 'replica')} per shard`,
    );
    const request = { shards, replicas: this.wantedReplicas, nodes, waitMs: INIT_WAIT_MS, allowFewer: true };
    await callControl(this.deps.control, first, 'init', request, INIT_DEADLINE_MS);
  }

  /** Returns all nodes' statuses once every node meets the condition, or null if the run ends first. */
  private async waitForAll(
    what: string,
    isReady: (status: StatusResponse) => boolean,
  ): Promise<readonly StatusResponse[] | null> {
    for (;;) {
      if (this.phase !== 'starting') return null;
      const replies = await Promise.all(this.nodes.map((node) => this.statusOf(node)));
      const statuses = replies.filter((status) => status !== null);
      const waiting = replies.findIndex((status) => status === null || !isReady(status));
      if (waiting < 0) return statuses;
      const missing = replies[waiting]?.missing.join('; ') ?? 'no response yet';
      this.printProgress(`waiting for node ${waiting + 1} ${what}${missing === '' ? '' : `: ${missing}`}`);
      await sleep(POLL_MS);
    }
  }

  private async statusOf(node: PlannedNode): Promise<StatusResponse | null> {
    try {
      return await callControl(this.deps.control, node.addresses.grpc, 'status', {}, STATUS_DEADLINE_MS);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      if (!isAccessError(error)) return null; // not listening yet, or still starting
      // Access was denied, so users have been added since the cluster was created. Use `/readyz`, which needs no login.
      const ready = await this.deps.isNodeReady(node.addresses.http);
      return { clusterId: 'unknown', nodeId: node.number, ready, missing: [], json: '{}' };
    }
  }

  private onChildEnd(child: NodeProcess): void {
    if (this.phase === 'stopping') return;
    const { number } = child.node;
    if (this.phase === 'starting') {
      this.deps.printError(
        `quorate: node ${number} exited during startup (${child.describeEnding()}). The last line of its log is:`,
      );
      this.deps.printError(`  ${child.lastLogLine()}`);
      this.deps.printError(
        `  next: fix the problem and run the command again; the full log is in ${child.node.logFile}`,
      );
      this.exitCode = child.ending?.code ?? EXIT.failed;
      this.finish();
      return;
    }
    this.deps.printError(
      `quorate: node ${number} (pid ${child.pid}) exited: ${child.describeEnding()}. The other nodes keep running. Restart it with:`,
    );
    this.deps.printError(
      `  ${this.isInMemory ? commandLine(this.deps, child.words) : restartCommand(this.deps, child.node)}`,
    );
    if (
      this.children.every((other) => other.ending) &&
      findServers(this.deps.platform, this.vacatedDirectories()).length === 0
    ) {
      this.deps.printError('quorate: all nodes have exited');
      this.deps.printError(
        '  next: run the command again to restart them; adding --fresh would delete their data',
      );
      this.exitCode = EXIT.failed;
      this.finish();
    }
  }

  private failStart(error: unknown): void {
    if (this.phase === 'stopping') return;
    const message = error instanceof Error ? error.message : String(error);
    this.deps.printError(`quorate: the cluster could not be started: ${message}`);
    this.deps.printError(`  next: check the logs in ${this.options.data}/n*.log, then run the command again`);
    this.exitCode = EXIT.failed;
    this.finish();
  }

  /** Stops all nodes at the same time, so that they don't try to transfer leadership to each other. */
  private async stopAll(): Promise<void> {
    const restarted = this.vacatedDirectories();
    await Promise.all([
      stopServers(this.deps.platform, restarted),
      ...this.children.map((child) => child.stop()),
    ]);
    forgetRunning(this.options.data);
    this.printNote('all nodes have stopped');
  }

  /**
   * The data directories that no child process is using. A node that the user restarted or added by hand may be running
   * in one of them.
   */
  private vacatedDirectories(): string[] {
    if (!this.wasReady) return [];
    const inUse = this.children.filter(({ ending }) => !ending).map(({ node }) => node.directory);
    // Include the planned nodes, because an in-memory node creates no directory on disk.
    const all = new Set([
      ...this.nodes.map(({ directory }) => directory),
      ...nodeDirectories(this.options.data),
    ]);
    return [...all].filter((directory) => !inUse.includes(directory));
  }

  /**
   * The current number of shards, which splits and merges may have changed. Falls back to the initial number if the
   * status isn't available because it needs a login.
   */
  private shardCount(status: StatusResponse | undefined): number {
    const { shards } = (status ? parseStatus(status) : {}) as { shards?: { slots: [number, number] }[] };
    return shards?.filter(({ slots: [first, last] }) => first <= last).length ?? this.shape.shards;
  }

  /** Prints a note if the servers run several processes, because the cluster counts each process as a node. */
  private printProcesses(status: StatusResponse | undefined): void {
    const { nodes = [] } = (status ? parseStatus(status) : {}) as { nodes?: { state: string }[] };
    const processes = nodes.filter(({ state }) => state === 'up').length;
    if (processes > this.nodes.length)
      this.printNote(
        `${processes} processes serve these addresses; \`quorate status\` lists each process as a node`,
      );
  }

  private printAddresses(): void {
    const list = (name: 'resp' | 'moved' | 'sentinel' | 'grpc'): string =>
      this.nodes.map((node) => node.addresses[name]).join(', ');
    this.deps.print(`quorate: any Redis client: ${list('resp')}`);
    this.deps.print(`quorate: Redis Cluster clients: ${list('moved')}`);
    this.deps.print(`quorate: Sentinel clients (master name mymaster): ${list('sentinel')}`);
    this.deps.print(`quorate: the SDK and gRPC clients: ${list('grpc')}`);
    this.deps.print(`quorate: the console: http://${this.nodes[0]?.addresses.http}/`);
  }

  private printExamples(): void {
    const first = this.nodes[0];
    const last = this.nodes.at(-1);
    if (!first || !last) return;
    const lines = [
      '',
      'Try this in another terminal:',
      `  redis-cli -p ${first.ports.resp} set greeting hello`,
      `  redis-cli -p ${last.ports.resp} get greeting`,
      `  redis-cli -c -p ${first.ports.moved} get greeting`,
      `  ${commandLine(this.deps, ['status', '--endpoint', first.addresses.grpc])}`,
      `  curl http://${first.addresses.http}/metrics`,
      '',
      `Ctrl-C stops all nodes. Their data ${this.isInMemory ? 'will be lost' : `is kept in ${this.options.data}`}.`,
    ];
    for (const line of lines) this.deps.printError(line);
  }

  private printProgress(line: string): void {
    const nowMs = performance.now();
    if (nowMs < this.progressAtMs || line === this.lastProgress) return;
    this.lastProgress = line;
    this.progressAtMs = nowMs + PROGRESS_MS;
    this.printNote(line);
  }

  /** Prints to standard error, because programs that start a cluster parse standard output. */
  private printNote(line: string): void {
    this.deps.printError(`quorate: ${line}`);
  }
}

const PARENT_POLL_MS = 500;
/** One Ctrl-C may arrive twice: from the terminal, and forwarded by npm. */
const SAME_SIGNAL_MS = 500;

/**
 * Receives notifications of Ctrl-C, SIGTERM and a closed terminal. Under `npm start` it is also notified when npm's
 * shell exits, because that shell doesn't forward signals.
 */
export interface EndWatcher {
  /** Called for the first request to stop. */
  readonly onEnd: (why: string) => void;
  /** Called for the second request, which means stop immediately. */
  readonly onEndNow: () => void;
}

/** Returns a function that stops watching. */
function watchForEnd(signals: readonly NodeJS.Signals[], watcher: EndWatcher): () => void {
  let askedAtMs: number | null = null;
  const ask = (why: string): void => {
    const nowMs = performance.now();
    if (askedAtMs === null) {
      askedAtMs = nowMs;
      watcher.onEnd(why);
    } else if (nowMs - askedAtMs > SAME_SIGNAL_MS) {
      watcher.onEndNow();
    }
  };
  const onSignal = (signal: NodeJS.Signals): void =>
    ask(signal === 'SIGINT' ? 'interrupted' : 'received a termination signal');
  for (const signal of signals) process.on(signal, onSignal);
  const unwatchParent =
    process.env['npm_lifecycle_event'] === undefined
      ? () => undefined
      : watchParent(() => {
          if (askedAtMs === null) ask('npm has exited');
        });
  return () => {
    for (const signal of signals) process.off(signal, onSignal);
    unwatchParent();
  };
}

function watchParent(onGone: () => void): () => void {
  const parentPid = process.ppid;
  const timer = setInterval(() => {
    // On Windows, `ppid` doesn't change when the parent exits.
    if (process.ppid === parentPid && isAlive(parentPid)) return;
    clearInterval(timer);
    onGone();
  }, PARENT_POLL_MS);
  return () => clearInterval(timer);
}

/** Describes the first port that is in use, or returns null if all ports are free. */
async function findPortInUse(nodes: readonly PlannedNode[]): Promise<Rejection | null> {
  for (const node of nodes) {
    for (const listener of DEV_LISTENERS) {
      const port = node.ports[listener];
      const code = await tryListen(port);
      if (code === null) continue;
      const why = code === 'EADDRINUSE' ? 'is in use' : `can't be listened on (${code})`;
      return {
        problem: `port ${port} on ${DEV_HOST} (the ${listener} listener of node ${node.number}) ${why}`,
        next: `stop the program that uses it, or choose different ports with --base-${listener}`,
      };
    }
  }
  return null;
}

function tryListen(port: number): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    server.listen({ port, host: DEV_HOST, exclusive: true }, () => server.close(() => resolve(null)));
  });
}
