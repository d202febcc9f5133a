/**
 * Backups, restores, exports and imports as HTTP API jobs, with failing nodes, corrupt bodies, and clients that stall
 * or disconnect.
 */
import { readFileSync } from 'node:fs';
import { pack } from 'tar-stream';
import { expect, test } from 'vitest';

import { STALL_MS_MAX } from '../../../src/api/http/jobs.js';
import type { ControlMethods } from '../../../src/ports/index.js';
import { HttpWorld, type HttpCall } from '../worlds/http-world.js';

/** Creates a cluster with enough keys that each shard has several pages. */
async function filled(seed: number, nodes = 1) {
  const source = new HttpWorld(2, seed, nodes);
  const keys = source.fill('key:', 1500, 1000);
  const contents = source.contents(keys);
  return { source, keys, contents, archive: (await source.request('POST backup')).received.view() };
}

const BLOCK_BYTES = 512;

/** Lists an archive's entries by reading the headers without the library that wrote them. */
function namesIn(archive: Uint8Array): string[] {
  const text = (start: number, length: number): string =>
    Buffer.from(archive.subarray(start, start + length))
      .toString()
      .split('\0')[0] ?? '';
  const names: string[] = [];
  for (
    let at = 0;
    text(at, 100) !== '';
    at += BLOCK_BYTES * (1 + Math.ceil(parseInt(text(at + 124, 12), 8) / BLOCK_BYTES))
  )
    names.push(text(at, 100).replace(/.*\//, ''));
  return names;
}

/** Returns the first block of an archive whose first entry has this header. */
function headerOf(header: Parameters<ReturnType<typeof pack>['entry']>[0]): Promise<Buffer> {
  const archive = pack();
  archive.entry(header);
  return new Promise((resolve) => archive.once('data', resolve));
}

const failureOf = ({ status, json }: HttpCall): string => `${status} ${JSON.stringify(json)}`;

/** A download whose client has stopped reading inside the first checkpoint, which another node serves. */
async function stalled(world: HttpWorld) {
  const asked = world.leaderOf(1);
  const call = world.begin('POST backup', {}, asked);
  call.readBytesMax = 100_000;
  await world.runUntil(() => call.received.length >= call.readBytesMax);
  const { address, request } =
    world.nodesOutside.calls.findLast(({ method }) => method === 'backupRead') ?? {};
  const serving = world.three.find(({ settings }) => settings.peer === address);
  if (serving === undefined) throw new Error('no other node serves the backup');
  return { call, asked, serving, read: request as ControlMethods['backupRead']['request'] };
}

test('G8 H4 a download continues when the node serving a shard is killed, and restores all keys into a different topology', async () => {
  const { source, keys, contents } = await filled(1, 3);
  const { call, serving } = await stalled(source);
  source.cluster.crash(serving, 'kill');
  call.readOn();
  await source.runUntil(() => call.outcome !== 'open');
  const archive = call.received.view();
  expect(call.outcome).toBe('whole');
  expect(namesIn(archive).filter((name) => !name.endsWith('.log'))).toEqual([
    'shard-1.ckpt',
    'shard-1.ckpt',
    'shard-2.ckpt',
    'meta',
    'manifest.json',
  ]);

  const copy = new HttpWorld(3, 2);
  expect((await copy.request('PUT restore?dryRun=true', archive)).json).toMatchObject({
    keys: 1500,
    dryRun: true,
  });
  expect(copy.number('DBSIZE')).toBe(0);
  expect((await copy.request('PUT restore', archive)).json).toMatchObject({ keys: 1500, dryRun: false });
  expect(copy.contents(keys)).toBe(contents);
  const again = await copy.request('PUT restore', archive);
  expect([failureOf(again), again.sentBytes]).toEqual([expect.stringMatching(/^409.*has 1500 keys/), 0]);
  expect(copy.nodesOutside.openFiles).toBe(0);
});

test.each(['leaves', 'stalls'])(
  'G8 G9 a client that %s frees the node and the checkpoint, and gets no manifest',
  async (how) => {
    const world = new HttpWorld(2, 3);
    world.fill('key:', 1500, 1000);
    const { call, asked, serving, read } = await stalled(world);
    await world.runFor(1_000);
    expect(call.received.length).toBeLessThan(200_000);
    expect(failureOf(await world.request('GET export', {}, asked))).toMatch(
      /^409.*started a job \(backup\) 1 s ago/,
    );
    expect((await world.request('GET export?prefix=none', {}, serving)).outcome).toBe('whole');
    if (how === 'leaves') call.leave();
    else world.run(STALL_MS_MAX);
    await world.runFor(500);
    expect([call.outcome, namesIn(call.received.view())]).toEqual(['cut off', ['shard-1.ckpt']]);
    expect((await world.request('GET backup/last')).json).toMatchObject({ last: null });
    let reply = '';
    const { client } = world.network.control(world.loop.owner());
    client.call(
      serving.settings.grpc,
      'backupRead',
      read,
      1_000,
      (failure) => (reply = failure?.message ?? 'a page'),
    );
    world.run(1_000);
    expect(reply).toContain('has closed the checkpoint');
    expect((await world.request('POST backup', {}, asked)).outcome).toBe('whole');
    expect((await world.request('GET backup/last')).json).toMatchObject({
      last: { target: 'POST /v1/admin/backup' },
    });
  },
);

test('G10 H6 nothing is restored from a body that is truncated, corrupt, not an archive, or too large for the disk', async () => {
  const { archive } = await filled(4);
  const copy = new HttpWorld(1, 5, 1);
  const manifestAt = Buffer.from(archive).lastIndexOf('{\n  "format"') - BLOCK_BYTES;
  const flipped = (at: number): Uint8Array => archive.map((byte, i) => (i === at ? byte ^ 1 : byte));
  const huge = await headerOf({ name: '2026-01-01T00-00-00.000Z/meta', size: 2 ** 40 });
  const extended = await headerOf({ name: 'PaxHeader', type: 'pax-header', size: 2 ** 30 });
  const bodies: [Uint8Array, RegExp][] = [
    [new Uint8Array(0), /there is no backup in the archive/],
    [Buffer.from('/etc/passwd'), /not a tar archive/],
    [huge, /is truncated/],
    [Buffer.concat([extended, archive]), /not a tar archive/],
    [archive.subarray(0, 500_000), /is truncated/],
    [archive.subarray(0, manifestAt), /has no manifest/],
    [flipped(manifestAt + 5), /corrupt or truncated at byte/],
    [flipped(manifestAt - 100 * BLOCK_BYTES), /shard-2.ckpt is corrupt/],
  ];
  for (const [body, why] of bodies) {
    const call = await copy.request('PUT restore', body);
    expect([call.status, failureOf(call)]).toEqual([400, expect.stringMatching(why)]);
  }
  const [machine] = copy.three;
  const reserve = Number(
    /quorate_disk_reserve_bytes (\d+)/.exec(copy.pageAt(machine.settings.http) ?? '')?.[1],
  );
  machine.disk.freeBytes = reserve + 500_000;
  copy.run(3_000);
  expect(failureOf(await copy.request('PUT restore', archive))).toMatch(/^507.*DISK_FULL/);
  expect([copy.number('DBSIZE'), copy.nodesOutside.openFiles]).toEqual([0, 0]);
});

test('G9 H7 a restore whose client disconnected can be aborted, or resumed on another node', async () => {
  const { archive, keys, contents } = await filled(6);
  const copy = new HttpWorld(2, 7);
  const interrupt = async (): Promise<void> => {
    const call = copy.begin('PUT restore?bytesPerSecond=100000', archive);
    await copy.runFor(3_000);
    expect(call.outcome).toBe('open');
    call.leave();
    await copy.runFor(500);
    expect([copy.ask(['GET', 'key:1']).join(), copy.nodesOutside.openFiles]).toEqual([
      expect.stringContaining('LOADING'),
      0,
    ]);
  };
  await interrupt();
  expect((await copy.request('POST restore/abort')).json).toEqual({ aborted: expect.any(String) as unknown });
  expect(copy.number('DBSIZE')).toBe(0);
  await interrupt();
  expect((await copy.request('PUT restore', archive, copy.three[1])).status).toBe(200);
  expect(copy.contents(keys)).toBe(contents);
});

test('G10 I5 an export is imported completely or not at all, and a cluster with an abandoned import can be promoted', async () => {
  const { source, keys, contents } = await filled(8);
  const lines = (await source.request('GET export')).received.view();
  const copy = new HttpWorld(3, 9);
  copy.ask(['SET', 'own', 'key']);
  const cutOff = lines.subarray(0, lines.lastIndexOf(0x0a, -2) + 1);
  expect(failureOf(await copy.request('PUT import?replace=true', cutOff))).toMatch(
    /^400.*truncated after 1500 keys/,
  );
  expect(failureOf(await copy.request('PUT import?replace=true&merge=true', lines))).toMatch(/^400/);
  expect(copy.number('DBSIZE')).toBe(1);

  const call = copy.begin('PUT import?replace=true', lines);
  await copy.runUntil(() => call.sentBytes === lines.length);
  while (!copy.ask(['SET', 'own', 'key']).join().includes('READONLY')) await copy.runFor(1);
  call.leave();
  await copy.runFor(1_000);
  expect(copy.nodesOutside.openFiles).toBe(0);
  expect(failureOf(await copy.request('POST promote', { timeoutMs: 500 }))).toMatch(/^409.*not complete/);
  expect((await copy.request('POST promote', { force: true })).json).toMatchObject({ promoted: true });
  expect((await copy.request('PUT import?replace=true', lines)).json).toMatchObject({ keys: 1500 });
  expect(copy.contents(keys)).toBe(contents);

  const rdb = await copy.request('PUT import?merge=true', readFileSync('test/data/rdb/redis-8.8.rdb'));
  expect(rdb.json).toMatchObject({
    skipped: expect.arrayContaining([expect.objectContaining({ reason: 'type array' })]) as unknown,
  });
});

const loginOf = (user: string) => ({ authorization: `Basic ${btoa(`${user}:secret`)}` });

test('an export that its user does not read blocks no job of another user', async () => {
  const world = new HttpWorld(1, 10, 1);
  world.fill('web:', 300, 1000);
  world.ask(['ACL', 'SETUSER', 'web', 'on', '>secret', '~web:*', '+@read']);
  const unread = world.begin('GET export?prefix=web:', {}, undefined, loginOf('web'));
  unread.readBytesMax = 1;
  await world.runUntil(() => unread.status !== 0);
  expect(await world.request('POST backup')).toMatchObject({ status: 200, outcome: 'whole' });
  expect([unread.status, unread.outcome]).toEqual([200, 'open']);
});

test('G3 no GET creates a backup or starts a trace, and a foreign host name gets no metrics or details without a password', async () => {
  const world = new HttpWorld(1, 11, 1);
  for (const line of ['GET backup', 'GET trace-client']) expect((await world.request(line)).status).toBe(405);
  expect((await world.request('GET backup/last')).json).toMatchObject({ last: null });

  world.ask(['ACL', 'SETUSER', 'prometheus', 'on', '>secret', 'role=monitor']);
  const foreign = (path: string, headers = {}) =>
    world.request(`GET ${path}`, {}, undefined, { host: 'evil.test', ...headers });
  expect((await foreign('/metrics')).status).toBe(403);
  expect((await foreign('/metrics', loginOf('prometheus'))).status).toBe(200);
  expect((await world.request('GET /metrics')).status).toBe(200);
  expect(await foreign('/readyz')).toMatchObject({ status: 200, received: { length: 0 } });
});
