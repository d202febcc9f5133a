/**
 * Proves that an acknowledgement means "on disk on a quorum", by tracing the system calls of three nodes. The journal is opened
 * with O_DSYNC, so a write is its own sync. Each round is one such write, and a value has been written on at least two nodes before
 * it is acknowledged. With `log.sync` false, clients' writes are not synced.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  hasTool,
  Sandbox,
  startCluster,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

/** `tracedBytes`: how much of each write strace prints. */
const FEW_WRITES = { count: 20, tracedBytes: 4096 };
/** Far more writes than the node's unrelated fsyncs in the same period. */
const MANY_WRITES = { count: 500, tracedBytes: 0 };
/** The offset of a batch's number in its header (docs/internals/formats.md). */
const BATCH_NUMBER_AT = 16;
const HAS_STRACE = hasTool('strace');

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

interface Traced {
  readonly nodes: readonly ServerNode[];
  /** The wall clock times, in seconds, just before each write was sent and just after it was acknowledged. */
  readonly windows: readonly (readonly [number, number])[];
}

/** Sends sequential writes to three traced nodes with one shard. */
async function traceWrites(
  extra: readonly string[],
  { count, tracedBytes }: typeof FEW_WRITES,
): Promise<Traced> {
  const nodes = await createNodes(sandbox, 3, extra);
  for (const node of nodes) {
    node.wrap = [
      'strace',
      '-D', // the tracer is the child, so that a kill hits the node
      '-f',
      '-ff',
      '--seccomp-bpf', // the node stops only at the traced calls
      '-ttt',
      '-T',
      '-y',
      '-x',
      `-s${tracedBytes}`,
      '-e',
      'trace=openat,pwrite64,pwritev,fsync,fdatasync,ftruncate,fallocate',
      '-o',
      sandbox.path(`trace${node.number}`),
    ];
  }
  const first = nodes[0] as ServerNode;
  await startCluster(sandbox, nodes, 1);
  const hasSecret = (node: ServerNode): boolean => node.log().includes('this node has the cluster secret');
  await until(() => nodes.every(hasSecret), 'the secret is fsynced everywhere');

  const client = await RespClient.connect(first.resp);
  const windows: [number, number][] = [];
  for (let i = 0; i < count; i++) {
    const before = Date.now() / 1000;
    expect(await client.call('SET', 'key', valueOf(i))).toBe('OK');
    windows.push([before, (Date.now() + 1) / 1000]);
  }
  client.close();
  for (const node of nodes) await node.kill();
  return { nodes, windows };
}

function valueOf(write: number): string {
  return `the value of write ${write}.`;
}

interface Call {
  readonly name: string;
  readonly line: string;
  /** When the call returned: its start time plus its duration. */
  readonly time: number;
}

/** A node's completed calls on its journal, in order. Each thread has its own trace file. */
function journalCalls(node: ServerNode): Call[] {
  return readdirSync(sandbox.directory)
    .filter((name) => name.startsWith(`trace${node.number}.`))
    .flatMap((name) => readFileSync(sandbox.path(name), 'utf8').split('\n'))
    .filter((line) => line.includes('/log/journal>'))
    .flatMap((line) => {
      const [, start, name, seconds] = /^([\d.]+) (\w+)\(.* = \d.* <([\d.]+)>$/.exec(line) ?? [];
      return name === undefined ? [] : [{ name, line, time: Number(start) + Number(seconds) }];
    })
    .sort((a, b) => a.time - b.time);
}

function writtenBytes({ line }: Call): Buffer {
  return Buffer.from(/"([^"]*)"/.exec(line)?.[1]?.replaceAll('\\x', '') ?? '', 'hex');
}

function syncTimes(node: ServerNode): number[] {
  return journalCalls(node).flatMap(({ name, time }) => (name.endsWith('sync') ? [time] : []));
}

it('a round is one synced write of the journal, and two nodes complete it before the acknowledgement', async (context) => {
  if (!HAS_STRACE) context.skip('strace is not installed (apt-get install strace)');
  const { nodes, windows } = await traceWrites([], FEW_WRITES);
  const writesByNode = nodes.map((node) => {
    const calls = journalCalls(node);
    const [opening, ...writes] = calls.slice(calls.findIndex(({ line }) => line.includes('O_RDWR')));
    expect(opening?.line).toMatch(/openat\(.*O_DSYNC/);
    expect(new Set(writes.map(({ name }) => name))).toEqual(new Set(['pwrite64']));
    // Rounds are numbered consecutively. The first write is the drain at startup.
    const numbers = writes.map((call) => Number(writtenBytes(call).readBigUInt64BE(BATCH_NUMBER_AT)));
    expect(numbers).toEqual(writes.map((_, i) => i + 2));
    return writes;
  });
  for (const [i, [, acknowledged]] of windows.entries()) {
    const isDurable = (call: Call): boolean =>
      call.time <= acknowledged && writtenBytes(call).includes(valueOf(i));
    expect(writesByNode.filter((writes) => writes.some(isDurable)).length).toBeGreaterThanOrEqual(2);
  }
});

it('with log.sync false, no write is fsynced, and the log warns that this is unsafe', async (context) => {
  if (!HAS_STRACE) context.skip('strace is not installed (apt-get install strace)');
  const { nodes, windows } = await traceWrites(['--log-sync', 'false'], MANY_WRITES);
  // Nodes still fsync data other than client writes (docs/design/storage.md#writes-without-fsync). All nodes fsync a meta
  // group entry at once, which may coincide with any write. So the test counts fsyncs, which must not grow with the
  // number of writes.
  const [began, ended] = [windows[0]?.[0] ?? 0, windows.at(-1)?.[1] ?? Infinity];
  for (const times of nodes.map(syncTimes)) {
    expect(times.length).toBeGreaterThan(0);
    expect(times.filter((time) => time >= began && time <= ended).length).toBeLessThan(
      MANY_WRITES.count / 10,
    );
  }
  for (const node of nodes) {
    expect(journalCalls(node).filter(({ line }) => line.includes('O_DSYNC'))).toEqual([]);
    expect(existsSync(node.logFile)).toBe(true);
    expect(node.log()).toMatch(/unsafe/i);
  }
});
