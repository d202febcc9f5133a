/**
 * Runs the built Quorate program as a cluster, of three nodes by default, or a single node. Each node is a separate process with fsync
 * enabled.
 */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { placeLeaders } from '../../../chaos/processes/process-cluster.js';
import { inDirectory, type BenchContext, type RunningSystem } from '../bench-context.js';
import { fetchSlotMap } from '../load/slot-map.js';
import { until, type Child } from '../processes/children.js';
import { isListening } from './listening.js';

export interface RunningQuorate extends RunningSystem {
  /** Each node's RESP port that forwards commands, and its RESP port that replies with MOVED, if the build has one. */
  readonly forwardPorts: readonly number[];
  readonly movedPorts: readonly number[];
  readonly grpcPorts: readonly number[];
  readonly httpPorts: readonly number[];
  /** Fetches every node's /metrics page. Throws if a node doesn't respond. */
  metrics(): Promise<string[]>;
  /** How many groups each of the first `nodes` nodes leads; all nodes by default. */
  ledGroups(nodes?: number): Promise<number[]>;
  /** Kills a node and starts it again. Returns its new process id once it is ready. */
  killAndRestart(node: number, timeoutMs: number): Promise<number>;
}

/** More flags for all nodes, or for the node with this index and these ports for other nodes. */
type MoreFlags = readonly string[] | ((node: number, ports: readonly number[]) => readonly string[]);

const START_MS_MAX = 60_000;
/** Leaders are still being balanced for a while after the nodes are ready. */
const BALANCE_MS_MAX = 15_000;

/** Whether this build's RESP listeners can redirect. */
export function hasMovedListeners(program: string): boolean {
  const help = spawnSync(process.execPath, [program, 'server', '--help'], {
    encoding: 'utf8',
    timeout: 20_000,
  });
  return help.status === 0 && help.stdout.includes('routing=moved');
}

export async function startCluster(
  context: BenchContext,
  directory: string,
  shards = 16,
  more: MoreFlags = [],
  count = 3,
): Promise<RunningQuorate> {
  const nodes = await startNodes(context, directory, count, (i, grpc, peerPort) => [
    ...(typeof more === 'function' ? more(i, [grpc[i] as number, peerPort]) : more),
    '--join',
    grpc
      .filter((_, other) => other !== i)
      .map((port) => `127.0.0.1:${port}`)
      .join(','),
  ]);
  await until(() => allRespond(nodes.httpPorts, '/healthz'), 'the nodes are listening', START_MS_MAX);
  const init = ['init', '--endpoint', `127.0.0.1:${nodes.grpcPorts[0]}`, '--shards', String(shards)];
  await context.children.run(
    'quorate init',
    [process.execPath, context.program, ...init],
    START_MS_MAX,
    directory,
  );
  await until(() => allRespond(nodes.httpPorts, '/readyz'), 'the nodes are ready', START_MS_MAX);
  await disableAutoSplit(context, nodes, directory);
  await placeLeaders(`127.0.0.1:${nodes.grpcPorts[0]}`);
  await untilLeadersAreStable(nodes);
  return nodes;
}

/** Calls `use` with a new cluster, which is stopped and deleted afterwards. */
export function withCluster<T>(
  context: BenchContext,
  use: (cluster: RunningQuorate) => Promise<T>,
  shards = 16,
  more: MoreFlags = [],
): Promise<T> {
  return inDirectory(context, async (directory) => {
    const cluster = await startCluster(context, directory, shards, more);
    return use(cluster).finally(() => cluster.stop());
  });
}

export async function startSingle(
  context: BenchContext,
  directory: string,
  shards: number,
  more: readonly string[] = [],
): Promise<RunningQuorate> {
  const nodes = await startNodes(context, directory, 1, () => [
    '--single',
    '--shards',
    String(shards),
    ...more,
  ]);
  await until(() => allRespond(nodes.httpPorts, '/readyz'), 'the node is ready', START_MS_MAX);
  await disableAutoSplit(context, nodes, directory);
  return nodes;
}

/** Starts `quorate proxy` with these flags, and returns once it listens. */
export async function startProxy(
  context: BenchContext,
  directory: string,
  flags: readonly string[],
): Promise<{ readonly address: string; readonly pid: number; close(): Promise<void> }> {
  const [port = 0] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  const command = [process.execPath, context.program, 'proxy', '--listen', address, ...flags];
  const proxy = context.children.start(
    'proxy',
    command,
    path.join(directory, `proxy-${port}.log`),
    directory,
  );
  await until(() => isListening(port), 'the proxy listens', START_MS_MAX);
  return { address, pid: proxy.pid, close: () => proxy.stop() };
}

/**
 * A target for a load that follows the slot map. The load uses the forwarding ports, so that commands still succeed if
 * leadership moves during the run.
 */
export function spreadTarget({ movedPorts, forwardPorts, pids }: RunningQuorate) {
  const detours = Object.fromEntries(
    movedPorts.map((port, i) => [`127.0.0.1:${port}`, `127.0.0.1:${forwardPorts[i]}`]),
  );
  return { addresses: Object.keys(detours), slotMap: true, detours, pids };
}

/** The RESP port of the first shard's leader. */
export async function leaderPortOf(cluster: RunningQuorate): Promise<number> {
  const target = spreadTarget(cluster);
  const { addresses, ownerOf } = await fetchSlotMap(target.addresses[0] ?? '', '', target.detours);
  return Number(addresses[ownerOf[0] as number]?.split(':').at(-1));
}

/** Disables automatic splits, so that the shard count stays as the benchmark requested. */
function disableAutoSplit(context: BenchContext, nodes: RunningQuorate, directory: string): Promise<void> {
  return setClusterSetting(context, nodes, directory, 'shards.autoSplit', 'off');
}

export async function setClusterSetting(
  context: BenchContext,
  nodes: RunningQuorate,
  directory: string,
  name: string,
  value: string,
): Promise<void> {
  const args = ['config', 'set', name, value, '--yes', '--endpoint', `127.0.0.1:${nodes.grpcPorts[0]}`];
  await context.children.run(
    'quorate config',
    [process.execPath, context.program, ...args],
    START_MS_MAX,
    directory,
  );
}

async function startNodes(
  context: BenchContext,
  directory: string,
  count: number,
  more: (i: number, grpcPorts: readonly number[], peerPort: number) => string[],
): Promise<RunningQuorate> {
  const ports = await freePorts(5 * count);
  const take = (kind: number): number[] => ports.slice(kind * count, (kind + 1) * count);
  const [grpcPorts, peerPorts, httpPorts, forwardPorts] = [take(0), take(1), take(2), take(3)];
  const movedPorts = context.hasMoved ? take(4) : [];
  const at = (port: number | undefined): string => `127.0.0.1:${port}`;
  const start = (i: number): Child => {
    const args = [
      'server',
      '--watch-parent',
      '--data',
      path.join(directory, `n${i + 1}`),
      '--log-level',
      'warn',
    ];
    args.push(
      '--grpc',
      at(grpcPorts[i]),
      '--peer',
      at(peerPorts[i]),
      '--http',
      at(httpPorts[i]),
      '--resp',
      at(forwardPorts[i]),
    );
    if (context.hasMoved) args.push('--resp', `${at(movedPorts[i])},routing=moved`);
    args.push(...more(i, grpcPorts, peerPorts[i] as number));
    const command = [
      ...(context.tracer ?? []),
      process.execPath,
      ...context.nodeArgs,
      context.program,
      ...args,
    ];
    return context.children.start(`node ${i + 1}`, command, path.join(directory, `n${i + 1}.log`), directory);
  };
  const children = grpcPorts.map((_, i) => start(i));
  const pids = children.map((child) => child.pid);
  return {
    pids,
    forwardPorts,
    movedPorts,
    grpcPorts,
    httpPorts,
    metrics: () => Promise.all(httpPorts.map((port) => metricsPage(port))),
    ledGroups: async (nodes = httpPorts.length) => {
      const pages = await Promise.all(httpPorts.slice(0, nodes).map((port) => metricsPage(port)));
      return pages.map((page) => Number(/^quorate_raft_led_groups (\d+)$/m.exec(page)?.[1] ?? 0));
    },
    killAndRestart: async (node, timeoutMs) => {
      const killed = children[node] as Child;
      killed.process.kill('SIGKILL');
      await killed.ended;
      const child = (children[node] = start(node));
      const isReady = (): Promise<boolean> => {
        if (child.hasExited)
          throw new Error(`${child.name} exited with code ${child.code} after its restart`);
        return allRespond(httpPorts.slice(node, node + 1), '/readyz');
      };
      await until(isReady, 'the node is ready again', timeoutMs);
      return (pids[node] = child.pid);
    },
    stop: async () => {
      await Promise.all(children.map((child) => child.stop()));
    },
  };
}

/** Waits until no leader has changed for two seconds. On timeout, the benchmark proceeds anyway. */
async function untilLeadersAreStable(nodes: RunningQuorate): Promise<void> {
  const endMs = performance.now() + BALANCE_MS_MAX;
  let last = '';
  let sinceMs = performance.now();
  while (performance.now() < endMs && performance.now() - sinceMs < 2000) {
    const pages = await nodes.metrics();
    const terms = pages.map((page) => page.match(/^quorate_raft_term.*$/gm)?.join() ?? '').join();
    if (terms !== last) sinceMs = performance.now();
    last = terms;
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

async function metricsPage(port: number): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${port}/metrics`, { signal: AbortSignal.timeout(10_000) });
  if (response.status !== 200) throw new Error(`/metrics returned status ${response.status}`);
  return response.text();
}

async function allRespond(ports: readonly number[], page: string): Promise<boolean> {
  try {
    const replies = await Promise.all(
      ports.map((port) => fetch(`http://127.0.0.1:${port}${page}`, { signal: AbortSignal.timeout(2000) })),
    );
    return replies.every((reply) => reply.status === 200);
  } catch {
    return false; // not listening yet
  }
}
