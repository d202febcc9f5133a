/**
 * Runs three etcd members on loopback. They use the default settings, except for a larger quota that a long run can't
 * fill.
 */
import { mkdirSync, existsSync, statSync } from 'node:fs';
import path from 'node:path';

import type { BenchContext, RunningSystem } from '../bench-context.js';
import { freePorts } from '../../../chaos/processes/own-ports.js';
import { keyName } from '../load/random.js';
import { hasTool, until, type Children } from '../processes/children.js';

export interface RunningEtcd extends RunningSystem {
  readonly endpoints: readonly string[];
}

const MEMBERS = 3;
const BUILD_MS_MAX = 300_000;
const START_MS_MAX = 30_000;
/** etcd's default limit for the operations in a transaction. */
const FILL_KEYS = 128;
const FILL_CALLERS = 8;

/** Builds the load generator if needed. Returns its path, or the reason why it can't be built. */
export async function buildEtcdLoad(
  root: string,
  children: Children,
): Promise<{ readonly file: string } | { readonly problem: string }> {
  if (!hasTool('go', 'version'))
    return { problem: 'go is not installed (Debian: golang golang-etcd-server-dev)' };
  const sources = ['main.go', 'quorate.go'].map((name) =>
    path.join(root, 'scripts', 'bench', 'etcdload', name),
  );
  const file = path.join(root, 'dist', 'bench', 'etcdload');
  const builtMs = existsSync(file) ? statSync(file).mtimeMs : 0;
  if (sources.every((source) => builtMs >= statSync(source).mtimeMs)) return { file };
  mkdirSync(path.dirname(file), { recursive: true });
  const env = { ...process.env, GO111MODULE: 'off', GOPATH: '/usr/share/gocode' };
  try {
    await children.run('go build', ['go', 'build', '-o', file, ...sources], BUILD_MS_MAX, root, env);
    return { file };
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    return { problem: `etcd's load generator can't be built (Debian: golang-etcd-server-dev): ${why}` };
  }
}

export async function startEtcd(context: BenchContext, directory: string): Promise<RunningEtcd> {
  const ports = await freePorts(2 * MEMBERS);
  const names = Array.from({ length: MEMBERS }, (_, i) => `n${i + 1}`);
  const clientUrl = (i: number): string => `http://127.0.0.1:${ports[i]}`;
  const peerUrl = (i: number): string => `http://127.0.0.1:${ports[MEMBERS + i]}`;
  const cluster = names.map((name, i) => `${name}=${peerUrl(i)}`).join(',');
  const members = names.map((name, i) =>
    context.children.start(
      `etcd ${name}`,
      // prettier-ignore
      [...(context.tracer ?? []), 'etcd', '--name', name, '--data-dir', path.join(directory, name),
        '--listen-peer-urls', peerUrl(i), '--initial-advertise-peer-urls', peerUrl(i),
        '--listen-client-urls', clientUrl(i), '--advertise-client-urls', clientUrl(i),
        '--initial-cluster', cluster, '--initial-cluster-state', 'new',
        '--quota-backend-bytes', '4294967296'],
      path.join(directory, `${name}.log`),
      directory,
    ),
  );
  for (let i = 0; i < MEMBERS; i++) {
    await until(() => isHealthy(`${clientUrl(i)}/health`), `etcd's member ${i + 1} is healthy`, START_MS_MAX);
  }
  return {
    pids: members.map((member) => member.pid),
    endpoints: names.map((_, i) => `127.0.0.1:${ports[i]}`),
    stop: async () => {
      await Promise.all(members.map((member) => member.stop()));
    },
  };
}

/** Writes every key once, without the Go load generator. */
export async function fillEtcdOverHttp({ options }: BenchContext, etcd: RunningEtcd): Promise<void> {
  const leader = await etcdLeaderOf(etcd);
  const value = btoa('x'.repeat(options.valueBytes));
  let next = 0;
  const fill = async (): Promise<void> => {
    while (next < options.keys) {
      const success = Array.from({ length: Math.min(FILL_KEYS, options.keys - next) }, () => ({
        requestPut: { key: btoa(keyName(next++)), value },
      }));
      await post(leader, 'kv/txn', { success });
    }
  };
  await Promise.all(Array.from({ length: FILL_CALLERS }, fill));
}

export async function etcdLeaderOf({ endpoints }: RunningEtcd): Promise<string> {
  for (const endpoint of endpoints) {
    const status = await post<{ header: { member_id: string }; leader: string }>(
      endpoint,
      'maintenance/status',
      {},
    );
    if (status.leader === status.header.member_id) return endpoint;
  }
  throw new Error('etcd has no leader');
}

async function post<T>(endpoint: string, method: string, request: object): Promise<T> {
  const response = await fetch(`http://${endpoint}/v3/${method}`, {
    method: 'POST',
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(START_MS_MAX),
  });
  if (response.status !== 200) throw new Error(`etcd's ${method} failed: ${await response.text()}`);
  return (await response.json()) as T;
}

async function isHealthy(url: string): Promise<boolean> {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(2000) });
    return response.status === 200 && (await response.text()).includes('"true"');
  } catch {
    return false; // not listening yet, or no leader has been elected
  }
}
