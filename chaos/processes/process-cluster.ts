/**
 * Runs real `quorate` processes in a temporary directory, on free ports of 127.0.0.1. `close` kills every process and
 * removes every directory, no matter what the test did.
 *
 * Clusters have stable leaders: a busy machine causes no election, and no leadership moves unless the test changes the
 * cluster. A test of failovers opts out with `Sandbox.withFastElections`.
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { createGrpcControlClient } from '../../src/adapters/control/index.js';
import { callControl } from '../../src/operations/cluster.js';
import type { ControlMethod, ControlMethods } from '../../src/foundation/ports/index.js';
import { freePorts } from './own-ports.js';

export const PROGRAM = path.resolve('dist/bin/quorate.js');
const POLL_MS_MIN = 10;
const POLL_MS_MAX = 1_000;
/** How long to wait before treating something as hung. It is generous because the machine may be busy. */
const TIMEOUT_MS = 90_000;
/** On Windows, every signal terminates a process. To shut a node down gracefully there, close its standard input. */
const STOPS_BY_INPUT = process.platform === 'win32';
const WAIT = `${TIMEOUT_MS / 1000}s`;
const CALL_MS = 10_000;

/** The `raft` settings with which a leader survives waiting for the CPU for up to 2 s, or for the disk. */
export const STABLE_RAFT = { electionTicks: 40, diskStallMs: 60_000 } as const;
/** They are passed as variables, so that a test's own flags take precedence. */
const STABLE_RAFT_VARIABLES = {
  QUORATE_RAFT_ELECTION_TICKS: String(STABLE_RAFT.electionTicks),
  QUORATE_RAFT_DISK_STALL_MS: String(STABLE_RAFT.diskStallMs),
};

export interface Ports {
  readonly grpc: number;
  readonly peer: number;
  readonly resp: number;
  /** The RESP port for Redis Cluster clients. */
  readonly moved: number;
  readonly sentinel: number;
  readonly http: number;
}

export interface Finished {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

export interface StatusJson {
  readonly clusterId: string;
  readonly nodeId: number;
  readonly ready: boolean;
  readonly missing: readonly string[];
  readonly replicas?: readonly unknown[];
  readonly nodes?: readonly { readonly id: number; readonly peer: string }[];
  readonly shards?: readonly {
    readonly id: number;
    readonly replicas: readonly { readonly learner: boolean }[];
  }[];
}

/** A running process and its output so far. */
export class Running {
  out = '';
  err = '';
  readonly ended: Promise<Finished>;
  isEnded = false;

  constructor(readonly process: ChildProcess) {
    process.stdout?.on('data', (bytes: Buffer) => (this.out += bytes.toString()));
    process.stderr?.on('data', (bytes: Buffer) => (this.err += bytes.toString()));
    this.ended = new Promise((resolve) => {
      process.once('close', (code) => {
        this.isEnded = true;
        resolve({ code, out: this.out, err: this.err });
      });
    });
  }

  get pid(): number {
    return this.process.pid ?? 0;
  }

  /** Resolves once the output contains `words`. Rejects if the process exits first. */
  async untilPrinted(words: string, timeoutMs = TIMEOUT_MS): Promise<void> {
    await until(
      () => {
        if (this.out.includes(words)) return true;
        if (this.isEnded)
          throw new Error(`the process exited without printing "${words}":\n${this.out}${this.err}`);
        return false;
      },
      `"${words}" is printed`,
      timeoutMs,
    );
  }

  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Finished> {
    if (!this.isEnded) this.process.kill(signal);
    return this.ended;
  }
}

export class Sandbox {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-it-'));
  private readonly running: Running[] = [];
  /** Processes that were started elsewhere but must be killed on close. */
  private readonly pids: number[] = [];
  private isClosed = false;
  hasStableLeaders = true;

  /** `program` is the default script to run. */
  constructor(readonly program = PROGRAM) {}

  /** Gives the nodes that start from now on the timeouts of production, so a busy machine can cause an election. */
  withFastElections(): this {
    this.hasStableLeaders = false;
    return this;
  }

  path(...parts: string[]): string {
    return path.join(this.directory, ...parts);
  }

  /** Runs the program and keeps it running. Standard input stays open until the test ends. */
  start(
    words: readonly string[],
    options: { wrap?: readonly string[]; logTo?: string; program?: string; env?: NodeJS.ProcessEnv } = {},
  ): Running {
    if (this.isClosed) throw new Error('the sandbox is closed');
    const { wrap = [], program = this.program } = options;
    const log = options.logTo === undefined ? null : openSync(options.logTo, 'a');
    const [command = '', ...rest] = [...wrap, process.execPath, program, ...words];
    const child = spawn(command, rest, {
      cwd: this.directory,
      env: { ...process.env, ...options.env },
      stdio: log === null ? ['pipe', 'pipe', 'pipe'] : ['pipe', log, log],
    });
    if (log !== null) closeSync(log);
    const running = new Running(child);
    this.running.push(running);
    return running;
  }

  /** Runs the program until it exits. */
  run(...words: string[]): Promise<Finished> {
    return this.start(words).ended;
  }

  alsoKill(pid: number): void {
    this.pids.push(pid);
  }

  async close(): Promise<void> {
    this.isClosed = true;
    for (const pid of this.pids) if (isAlive(pid)) process.kill(pid, 'SIGKILL');
    for (const running of this.running) await running.kill();
    await until(() => !this.pids.some(isAlive), 'all processes have exited');
    // Windows may keep a process's files locked for a moment after it exits.
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 10 });
  }
}

/** A cluster node that a test can start, kill and restart. */
export class ServerNode {
  running: Running | null = null;
  /** The build that the node runs. */
  program: string;
  /** A wrapper command that launches the node. */
  wrap: readonly string[] = [];
  readonly directory: string;
  readonly logFile: string;

  constructor(
    private readonly sandbox: Sandbox,
    readonly number: number,
    readonly ports: Ports,
    private readonly join: readonly Ports[],
    private readonly extra: readonly string[] = [],
    directory = `n${number}`,
  ) {
    this.program = sandbox.program;
    this.directory = sandbox.path(directory);
    this.logFile = sandbox.path(`n${number}.log`);
  }

  get grpc(): string {
    return `127.0.0.1:${this.ports.grpc}`;
  }

  get resp(): string {
    return `127.0.0.1:${this.ports.resp}`;
  }

  /** The value of `--resp` for a listener at this address. */
  protected listenerAt(address: string): string {
    return address;
  }

  get moved(): string {
    return `127.0.0.1:${this.ports.moved}`;
  }

  get sentinel(): string {
    return `127.0.0.1:${this.ports.sentinel}`;
  }

  /** The first start passes every flag. Later starts leave out the addresses, which the node remembers. */
  start(wrap: readonly string[] = this.wrap, changes: readonly string[] = []): void {
    const flags = (['grpc', 'peer', 'http'] as const).flatMap((name) => [
      `--${name}`,
      `127.0.0.1:${this.ports[name]}`,
    ]);
    flags.push(
      '--resp',
      this.listenerAt(this.resp),
      '--resp',
      `${this.listenerAt(this.moved)},routing=moved`,
    );
    flags.push('--resp', `${this.listenerAt(this.sentinel)},routing=sentinel`);
    const join =
      this.join.length > 0 ? ['--join', this.join.map((ports) => `127.0.0.1:${ports.grpc}`).join(',')] : [];
    const isFirst = this.running === null;
    const words = [
      'server',
      '--data',
      this.directory,
      ...(isFirst ? [...flags, ...join] : []),
      ...this.extra,
      ...(STOPS_BY_INPUT ? ['--watch-parent'] : []),
      ...changes,
    ];
    // A lone node can't lose its leaderships, and a longer election timeout would only delay its restart.
    const env = this.sandbox.hasStableLeaders && this.join.length > 0 ? STABLE_RAFT_VARIABLES : {};
    this.running = this.sandbox.start(words, { wrap, logTo: this.logFile, program: this.program, env });
  }

  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Finished> {
    if (!this.running) throw new Error(`node ${this.number} was never started`);
    if (signal !== 'SIGTERM' || !STOPS_BY_INPUT) return this.running.kill(signal);
    this.running.process.stdin?.end();
    return this.running.ended;
  }

  log(): string {
    return readFileSync(this.logFile, 'utf8');
  }
}

export async function createNodes(
  sandbox: Sandbox,
  count: number,
  extra: readonly string[] = [],
): Promise<ServerNode[]> {
  const ports = await nodePorts(count);
  return ports.map(
    (own, i) =>
      new ServerNode(
        sandbox,
        i + 1,
        own,
        ports.filter((other) => other !== own),
        extra,
      ),
  );
}

/** Allocates ports for `count` nodes, reserved for this process. */
export async function nodePorts(count: number): Promise<Ports[]> {
  const numbers = await freePorts(count * 6);
  return Array.from({ length: count }, (_, i) => {
    const [grpc = 0, peer = 0, resp = 0, moved = 0, sentinel = 0, http = 0] = numbers.slice(i * 6);
    return { grpc, peer, resp, moved, sentinel, http };
  });
}

/** Makes one control call without TLS or a login, which costs far less than starting the CLI. */
function callAt<M extends ControlMethod>(
  grpc: string,
  method: M,
  request: ControlMethods[M]['request'],
): Promise<ControlMethods[M]['response']> {
  const control = createGrpcControlClient();
  return callControl(control, grpc, method, request, CALL_MS).finally(() => control.close());
}

/** Returns a node's own status, or null if the node doesn't respond. */
export function statusOf(grpc: string): Promise<StatusJson | null> {
  return callAt(grpc, 'status', {}).then(
    ({ json, ...summary }) => ({ ...summary, ...(JSON.parse(json || '{}') as object) }),
    () => null,
  );
}

/** Leaves a ready cluster no reason to move a leadership. */
export async function settleLeaders(grpc: string): Promise<void> {
  await callAt(grpc, 'config', { action: 'set', name: 'balance.load', value: 'off' });
  await placeLeaders(grpc);
}

/**
 * Gives every group its preferred leader, which would otherwise take over about ten seconds after another replica has won
 * the first election.
 */
export async function placeLeaders(grpc: string): Promise<void> {
  await until(async () => {
    const { shards } = await callAt(grpc, 'cluster', { forwarded: false });
    const misplaced = shards.filter(({ leader, replicas }) => leader !== replicas[0]?.node);
    // A transfer fails if the preferred replica hasn't caught up yet.
    await Promise.allSettled(
      misplaced.map(({ id, replicas }) =>
        callAt(grpc, 'transfer', { group: id, node: replicas[0]?.node ?? 0, forwarded: false }),
      ),
    );
    return misplaced.length === 0;
  }, 'every group has its preferred leader');
}

/** Whether `/readyz` reports the node as ready. */
export function reportsReady(node: ServerNode): Promise<boolean> {
  return servesHttp(`http://127.0.0.1:${node.ports.http}/readyz`);
}

/** Returns the node's reasons for not being ready, or why it couldn't be asked. */
export function readinessOf(node: ServerNode): Promise<string> {
  return fetch(`http://127.0.0.1:${node.ports.http}/readyz`, { signal: AbortSignal.timeout(5000) })
    .then(async (response) => (await response.text()).trim())
    .catch(String);
}

/** Like `reportsReady`, but for polling. Fails with the node's last log line if the node has exited. */
export function isReady(node: ServerNode): Promise<boolean> {
  if (node.running?.isEnded !== true) return reportsReady(node);
  const last = node.log().trimEnd().split('\n').at(-1) ?? '';
  throw new Error(`node ${node.number} has exited: ${last}`);
}

/** Waits until the node is ready. On failure, reports the node's last output and whether it is running. */
export async function untilReady(node: ServerNode, what: string): Promise<void> {
  try {
    await until(() => isReady(node), what);
  } catch (error) {
    const last = node.log().trimEnd().split('\n').slice(-5).join('\n');
    throw new Error(`${String(error)}; the node's last log lines:\n${last}`, { cause: error });
  }
}

/** Starts the nodes, creates a cluster from them, and waits until every node is ready. */
export async function startCluster(
  sandbox: Sandbox,
  nodes: readonly ServerNode[],
  shards: number,
  initFlags: readonly string[] = [],
): Promise<void> {
  for (const node of nodes) node.start();
  const init = ['init', '--endpoint', nodes[0]?.grpc ?? '', '--shards', String(shards), '--wait', WAIT];
  const { ports } = nodes[0] ?? {};
  await until(() => servesHttp(`http://127.0.0.1:${ports?.http}/healthz`), 'the first node listens');
  const { code, err } = await sandbox.run(...init, ...initFlags);
  if (code !== 0) throw new Error(`quorate init exited with code ${code}: ${err}`);
  await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'all nodes are ready');
  if (sandbox.hasStableLeaders && nodes.length > 1) await settleLeaders(nodes[0]?.grpc ?? '');
}

async function servesHttp(url: string): Promise<boolean> {
  try {
    return (await fetch(url)).status === 200;
  } catch (error) {
    if (error instanceof TypeError) return false; // nothing is listening
    throw error;
  }
}

/** Polls until an external condition holds. The timeout error names the condition. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  what: string,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const beganMs = performance.now();
  for (;;) {
    const askedMs = performance.now();
    if (await condition()) return;
    const waitedMs = performance.now() - beganMs;
    if (waitedMs > timeoutMs) throw new Error(`timed out after ${timeoutMs} ms waiting until ${what}`);
    // A condition that starts a process would keep a core busy, so poll it less often as the wait gets longer.
    const backoffMs = Math.min(3 * (performance.now() - askedMs), waitedMs / 4, POLL_MS_MAX);
    await new Promise((resolve) => setTimeout(resolve, Math.max(POLL_MS_MIN, backoffMs)));
  }
}

export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch {
    return false; // the process doesn't exist or isn't ours
  }
  // A zombie has exited, but its parent hasn't reaped it yet.
  const state = spawnSync('ps', ['-o', 'stat=', '-p', String(pid)], { encoding: 'utf8' });
  return state.error !== undefined || (state.status === 0 && !state.stdout.startsWith('Z'));
}

export function hasTool(name: string): boolean {
  return spawnSync(name, ['--version']).error === undefined;
}
