/**
 * The proof that an acknowledgement means "on disk on a quorum": the system calls of three nodes, traced. Between the
 * arrival of a write and its acknowledgement an fsync returns on at least two of them; with `log.sync` false none is needed.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  hasTool,
  isReady,
  Sandbox,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

/** Far enough apart that the fsync of one write can't be taken for that of the next. */
const SINGLE_WRITES = { count: 5, pauseMs: 300 };
/** Far more than all else that a node fsyncs meanwhile. */
const MANY_WRITES = { count: 500, pauseMs: 0 };
/** Only the store's log file holds writes. Other files, such as the watermark, are synced at times of their own. */
const SYNC_CALL = /\b(fsync|fdatasync)\(\d+<[^>]*\/log\/\d+\.log>\)\s+= 0/;
const HAS_STRACE = hasTool('strace');

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

interface Traced {
  readonly nodes: readonly ServerNode[];
  /** Wall clock, in seconds, around each write: before it was sent, after it was acknowledged. */
  readonly windows: readonly (readonly [number, number])[];
}

/** Three traced nodes, one shard, and one write after the other. */
async function traceWrites(
  extra: readonly string[],
  { count, pauseMs }: typeof SINGLE_WRITES,
): Promise<Traced> {
  const nodes = await createNodes(sandbox, 3, extra);
  for (const node of nodes) {
    const trace = [
      'strace',
      '-D', // the tracer is the child, so that a kill hits the node
      '-f',
      '-ff',
      '-ttt',
      '-T',
      '-y',
      '-e',
      'trace=fsync,fdatasync',
      '-o',
      sandbox.path(`trace${node.number}`),
    ];
    node.start(trace);
  }
  const first = nodes[0] as ServerNode;
  await until(
    async () => (await sandbox.run('node', 'show', '--endpoint', first.grpc)).code === 0,
    'the first node answers',
  );
  const init = await sandbox.run('init', '--endpoint', first.grpc, '--shards', '1');
  expect(init.code, init.err).toBe(0);
  await until(
    async () => (await Promise.all(nodes.map(isReady))).every(Boolean),
    'all nodes are ready',
    40_000,
  );
  const hasSecret = (node: ServerNode): boolean => node.log().includes('this node has the cluster secret');
  await until(() => nodes.every(hasSecret), 'the secret is fsynced everywhere');

  const client = await RespClient.connect(first.resp);
  const windows: [number, number][] = [];
  for (let i = 0; i < count; i++) {
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    const before = Date.now() / 1000;
    expect(await client.call('SET', 'key', String(i))).toBe('OK');
    windows.push([before, (Date.now() + 1) / 1000]);
  }
  client.close();
  for (const node of nodes) await node.kill();
  return { nodes, windows };
}

/** When syncs returned on a node: start of the call plus its duration. A thread has a file of its own. */
function syncTimes(node: ServerNode): number[] {
  const prefix = `trace${node.number}.`;
  return readdirSync(sandbox.folder)
    .filter((name) => name.startsWith(prefix))
    .flatMap((name) => readFileSync(sandbox.path(name), 'utf8').split('\n'))
    .filter((line) => SYNC_CALL.test(line))
    .map((line) => Number(line.split(' ')[0]) + Number(/<([\d.]+)>$/.exec(line)?.[1] ?? 0));
}

it('every acknowledged write is fsynced on at least two nodes before its acknowledgement', async (context) => {
  if (!HAS_STRACE) context.skip('strace is not installed (apt-get install strace)');
  const { nodes, windows } = await traceWrites([], SINGLE_WRITES);
  const times = nodes.map(syncTimes);
  for (const [before, after] of windows) {
    const synced = times.filter((own) => own.some((time) => time >= before && time <= after)).length;
    expect(synced).toBeGreaterThanOrEqual(2);
  }
});

it('with log.sync false no write is fsynced, and the log names it unsafe', async (context) => {
  if (!HAS_STRACE) context.skip('strace is not installed (apt-get install strace)');
  const { nodes, windows } = await traceWrites(['--log-sync', 'false'], MANY_WRITES);
  // Nodes still fsync what is no client's write (docs/decisions/0034-without-fsync.md). For an entry of the meta group all of them do
  // so at once, and that may fall into any write. So fsyncs are counted: they must not come with the writes.
  const [began, ended] = [windows[0]?.[0] ?? 0, windows.at(-1)?.[1] ?? Infinity];
  for (const times of nodes.map(syncTimes)) {
    expect(times.length).toBeGreaterThan(0);
    expect(times.filter((time) => time >= began && time <= ended).length).toBeLessThan(
      MANY_WRITES.count / 10,
    );
  }
  for (const node of nodes) {
    expect(existsSync(node.logFile)).toBe(true);
    expect(node.log()).toMatch(/unsafe/i);
  }
});
