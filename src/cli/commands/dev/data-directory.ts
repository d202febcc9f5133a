/**
 * A local cluster's directory. It contains a data directory and a log for each node, and two files that are replaced
 * atomically:
 *
 * - `dev-settings.json` has the cluster's shape (its numbers of nodes, shards and replicas). It also marks the
 *   directory as belonging to `quorate dev`.
 * - `dev.json` lists the running nodes. It exists only while the cluster is ready.
 */
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, statSync } from 'node:fs';
import { connect } from 'node:net';
import path from 'node:path';

import { isSystemFile } from '../../../foundation/base/index.js';
import type { Platform } from '../../runtime/cli-deps.js';
import { DEV_HOST, type ClusterShape } from './plan.js';

/** Where `quorate dev` keeps its data by default. */
export const DEV_DATA = './data/dev';
const SHAPE_FILE = 'dev-settings.json';
const RUNNING_FILE = 'dev.json';
const OWN_FILE_NAMES =
  /^(n\d+|n\d+\.log(\.old)?|dev\.json|dev-settings\.json|dev\.json\.tmp|dev-settings\.json\.tmp)$/;
const FORMAT = 1;
/** A node's log file that is larger than this is rotated at the next start, replacing the previously rotated file. */
const LOG_BYTES_MAX = 16 * 1024 * 1024;
const CONNECT_MS_MAX = 2_000;

export interface RunningNode {
  readonly id: number;
  readonly pid: number;
  readonly grpc: string;
  readonly resp: string;
  /** The RESP listener that redirects as Redis Cluster does. */
  readonly moved: string;
  readonly sentinel: string;
  readonly http: string;
  readonly data: string;
}

export type DirectoryState =
  | { readonly kind: 'empty' }
  | { readonly kind: 'ours'; readonly shape: ClusterShape }
  | { readonly kind: 'foreign'; readonly problem: string };

export function inspectDirectory(data: string): DirectoryState {
  if (!existsSync(data)) return { kind: 'empty' };
  if (!statSync(data).isDirectory()) return { kind: 'foreign', problem: `${data} is not a directory` };
  const names = readdirSync(data).filter((name) => !isSystemFile(name) && name !== `${SHAPE_FILE}.tmp`);
  if (names.length === 0) return { kind: 'empty' };
  const foreign = names.find((name) => !OWN_FILE_NAMES.test(name));
  if (foreign !== undefined || !names.includes(SHAPE_FILE)) {
    const found = foreign ?? names[0] ?? '';
    return {
      kind: 'foreign',
      problem: `${data} is not a local cluster's directory (it contains "${found}")`,
    };
  }
  return readShape(path.join(data, SHAPE_FILE));
}

/** Whether any node has stored data here. An in-memory cluster leaves only logs, so its shape needn't be preserved. */
export function hasNodeData(data: string): boolean {
  return nodeDirectories(data).length > 0;
}

export function nodeDirectories(data: string): string[] {
  const names = existsSync(data) ? readdirSync(data) : [];
  return names.filter((name) => /^n\d+$/.test(name)).map((name) => path.join(data, name));
}

/** Like `nodeDirectories`, but includes the nodes that have only a log, as in-memory nodes do. */
export function everyNodePath(data: string): string[] {
  const names = existsSync(data) ? readdirSync(data) : [];
  return names.flatMap((name) => /^n\d+/.exec(name) ?? []).map((name) => path.join(data, name));
}

function readShape(file: string): DirectoryState {
  let stored: Partial<ClusterShape & { format: number }>;
  try {
    stored = JSON.parse(readFileSync(file, 'utf8')) as typeof stored;
  } catch (error) {
    return {
      kind: 'foreign',
      problem: `${file} is corrupt: ${error instanceof Error ? error.message : String(error)}`,
    };
  }
  const { format, nodes, shards, replicas } = stored;
  if (typeof format === 'number' && format > FORMAT) {
    return { kind: 'foreign', problem: `${file} has format ${format}, written by a newer version` };
  }
  if (typeof nodes !== 'number' || typeof shards !== 'number' || typeof replicas !== 'number') {
    return { kind: 'foreign', problem: `${file} is corrupt` };
  }
  return { kind: 'ours', shape: { nodes, shards, replicas } };
}

/** Returns the pid of a node in `dev.json` that appears to be running, or 0 if there is none. */
export async function findRunning(data: string): Promise<number> {
  // Check the port too, because after a crash or a reboot the pid may belong to an unrelated process.
  for (const { pid, grpc } of readRunning(data)) if (isAlive(pid) && (await isListening(grpc))) return pid;
  return 0;
}

/** The gRPC addresses of this directory's cluster. Empty if none of its nodes is running. */
export async function runningEndpoints(data: string): Promise<string[]> {
  return (await findRunning(data)) === 0 ? [] : readRunning(data).map(({ grpc }) => grpc);
}

function readRunning(data: string): RunningNode[] {
  try {
    const { nodes } = JSON.parse(readFileSync(path.join(data, RUNNING_FILE), 'utf8')) as {
      nodes: RunningNode[];
    };
    return [...nodes];
  } catch {
    return []; // the list is missing or corrupt
  }
}

export function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM'; // it belongs to another user
  }
}

function isListening(address: string): Promise<boolean> {
  return new Promise<boolean>((resolve) => {
    const socket = connect({ host: DEV_HOST, port: Number(address.split(':')[1]), timeout: CONNECT_MS_MAX });
    const finish = (isOpen: boolean): void => {
      socket.destroy();
      resolve(isOpen);
    };
    socket.once('connect', () => finish(true));
    socket.once('timeout', () => finish(true)); // a paused node, whose backlog is full
    socket.once('error', () => finish(false));
  }).catch(() => false); // not a valid port
}

/** Removes only the local cluster's files. Call this only if `inspectDirectory` returned `ours`. */
export function wipeDirectory(data: string): void {
  for (const name of readdirSync(data)) {
    if (OWN_FILE_NAMES.test(name)) rmSync(path.join(data, name), { recursive: true, force: true });
  }
}

export function prepareDirectory(
  platform: Platform,
  data: string,
  shape: ClusterShape,
  logFiles: readonly string[],
): void {
  platform.makeDirectory(data);
  forgetRunning(data);
  const content = `${JSON.stringify({ format: FORMAT, ...shape })}\n`;
  platform.writeFiles({ file: path.join(data, SHAPE_FILE), content });
  for (const file of logFiles) {
    if (existsSync(file) && statSync(file).size > LOG_BYTES_MAX) renameSync(file, `${file}.old`);
  }
}

export function writeRunning(platform: Platform, data: string, nodes: readonly RunningNode[]): void {
  const content = `${JSON.stringify({ nodes }, null, 2)}\n`;
  platform.writeFiles({ file: path.join(data, RUNNING_FILE), content });
}

export function forgetRunning(data: string): void {
  rmSync(path.join(data, RUNNING_FILE), { force: true });
}
