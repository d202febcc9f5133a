/** How stuck or conflicting cross-shard transactions appear to operators, and whether following the advice helps. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';
import { encodeRequest } from '../clients/resp-replies.js';
import { hasSlot, must, slotOfKey } from '../../../src/foundation/base/index.js';
import type { TransactionsResponse } from '../../../src/foundation/ports/index.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { HttpWorld } from '../worlds/http-world.js';

afterEach(() => void vi.unstubAllEnvs());

function keyIn(world: DoctorWorld, shard: number, prefix: string): string {
  const slots = world.shard(shard);
  const keys = Array.from({ length: 100 }, (_, i) => `${prefix}${i}`);
  return must(
    keys.find((key) => hasSlot(slots, slotOfKey(Buffer.from(key)))),
    'a key',
  );
}

/** Sends a command on a new connection, and ignores its reply. */
function send(world: DoctorWorld, { settings }: Machine, command: string[]): void {
  const ignored = { onData: () => undefined, onDrain: () => undefined, onClose: () => undefined };
  world.network
    .connectStream(world.loop.owner(), settings.resp[0]?.address ?? '', ignored)
    .write(encodeRequest(command));
}

function logIn(world: DoctorWorld, user: string, keys: string): void {
  world.ask(['ACL', 'SETUSER', user, 'on', '>pw', keys, '+@all']);
  world.run(1000);
  vi.stubEnv('QUORATE_USER', user);
  vi.stubEnv('QUORATE_PASSWORD', 'pw');
}

async function supportBundleOf(world: DoctorWorld): Promise<string> {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-bundle-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const file = path.join(directory, 'bundle.tar.gz');
  world.deps = { packArchive: (files) => Promise.resolve(Buffer.from([...files.values()].join(''))) };
  await world.quorate(`support-bundle --out ${file}`);
  return readFileSync(file, 'utf8');
}

test('finding transactions_stuck: the locked keys and their primary shard are listed, and the locks are released when it recovers', async () => {
  const world = new HttpWorld(2, 1, 3, { replicas: 1 });
  world.run(5000);
  const [locked, other] = [keyIn(world, 1, 'acme:'), keyIn(world, 2, 'acme:')];
  const [participant, primary] = [world.leaderOf(1), world.leaderOf(2)];
  const prepared = (): number => participant.life?.metrics.gaugeValues('cross_shard_prepared')[0] ?? 0;
  send(world, primary, ['MSET', locked, 'v', other, 'v']);
  world.stepUntil('prepared', 1000, () => prepared() === 1);
  world.cluster.crash(primary, 'kill');
  world.run(40_000);

  const finding = await world.find('transactions_stuck');
  expect(finding.what).toMatch(
    new RegExp(`keys in shard 1 locked for .*: ${locked}\\. Only shard 2 .* lost quorum$`),
  );
  expect(finding.next).toContain(`restart node ${primary.nodeId},`);
  expect((await world.type(must(finding.commands[0], 'a command'))).out).toContain('shard 2');
  expect((await world.quorate('events --kind alert')).out).toContain('QuorateTransactionsStuck');
  const explained = await world.request(`GET /v1/explain/${locked}`, {}, participant);
  expect(JSON.stringify(explained.json)).toContain(
    'locked in shard 1 by a transaction that is waiting for shard 2',
  );
  const bundle = await supportBundleOf(world);
  expect(bundle).toContain(': (hidden). Only shard 2');
  expect(bundle).not.toContain(locked);
  logIn(world, 'eve', '~other:*');
  expect((await world.find('transactions_stuck')).what).toMatch(
    /^(?!.*acme).*: 1 key that you aren't allowed to read/,
  );
  vi.unstubAllEnvs();

  world.cluster.start(primary);
  await world.untilGone('transactions_stuck');
  world.run(3000);
  expect(prepared()).toBe(0);
  expect(world.number('EXISTS', locked, other)).toBe(0);
  expect((await world.quorate('events --kind transactions_resolved')).out).toContain(
    '0 committed, 1 aborted',
  );
});

test('finding prefix_conflicts: the prefix with the most lock conflicts is placed, and its conflicts stop', async () => {
  const world = await DoctorWorld.settled(2, 2);
  const [first, second] = [keyIn(world, 1, 'stock:'), keyIn(world, 2, 'stock:')];
  const contend = (): TransactionsResponse => {
    // Only different nodes' transactions conflict, because one node's share a batch or take turns.
    for (let round = 0; round < 75; round++, world.run(100))
      for (const machine of world.three) send(world, machine, ['MSET', first, 'v', second, 'v']);
    world.run(1000);
    let reply: TransactionsResponse | null = null;
    world.cluster.call(
      world.three[0],
      'transactions',
      { forwarded: false },
      (_, response) => (reply = response),
    );
    world.run(100);
    return must<TransactionsResponse>(reply, 'an answer');
  };
  const { conflicts, contended, stuck } = contend();
  expect(stuck).toEqual([]);
  expect(contended).toMatchObject([{ key: new Uint8Array(Buffer.from(first)), shard: 1, conflicts }]);
  const finding = await world.find('prefix_conflicts');
  expect(finding.what).toMatch(/^stock:\*: in the last \w+, about \d+ commands .* 100 % of all/);
  logIn(world, 'eve', '~other:*');
  expect(JSON.stringify(await world.find('prefix_conflicts'))).not.toContain('stock');
  vi.unstubAllEnvs();

  await world.follow(finding);
  await world.untilGone('prefix_conflicts');
  expect(contend().conflicts).toBe(conflicts);
});
