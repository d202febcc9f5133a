/** What an operator is told before clients are locked out or a setting is ignored, and what the audit trail hides. */
import { afterEach, expect, test, vi } from 'vitest';

import { must } from '../../../src/foundation/base/index.js';
import { askRedis } from '../clients/resp-call.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { ScriptedClient } from '../worlds/proxy-world.js';

afterEach(() => void vi.unstubAllEnvs());

function createWorld() {
  const world = new BackupWorld(1, 1, undefined, { nodes: 1 });
  return { world, machine: must(world.cluster.machines[0], 'machine') };
}

test('the commands that end anonymous access name what will stop, and ask first', async () => {
  const { world, machine } = createWorld();
  vi.stubEnv('QUORATE_NEW_PASSWORD', 'secret');
  await world.json('user add alice --role admin');
  const client = new ScriptedClient(world, machine.settings.resp[0]?.address ?? '');
  expect(client.ask('PING')).toEqual(['PONG']);
  const notice = /\/metrics.*backup archive[^]*Connected as default: .*resp from \S+ \(1 connection\)/;
  for (const command of ['user disable default', 'user password default']) {
    const { code, err } = await world.quorate(command);
    expect([code, err]).toEqual([3, expect.stringMatching(notice)]);
  }
  expect(client.ask('SET a 1')).toEqual(['OK']);
  const { code, err } = await world.quorate('user disable default --yes');
  expect([code, err]).toEqual([0, expect.stringMatching(notice)]);
});

test('a cluster setting that has no effect on a node comes with a warning', async () => {
  const { world, machine } = createWorld();
  world.restart(machine, { memory: { max: 2 ** 28, maxItems: 0 } });
  const warningOf = async (words: string): Promise<unknown> =>
    (await world.json(`config ${words} --yes`))['warning'] || null;
  expect(await warningOf('set memory.max 128mb')).toBeNull();
  expect(await warningOf('set memory.maxItems 1000')).toBeNull();
  expect(await warningOf('set memory.max 1gb')).toContain('--memory-max');
  expect(await warningOf('set tracing.sampleRatio 1')).toContain('tracing.endpoint');
  expect(await warningOf('set metrics.prefixes a:')).toBeNull();
  await world.json('config set keys.sampling off');
  expect((await world.quorate('config get metrics.prefixes')).out).toContain('keys.sampling is off');
});

test.each([
  ['', 'hide', 'user:42'],
  ['keys', 'hide', '(hidden)'],
  ['keys', 'prefix', 'user:(hidden)'],
  ['keys', 'show', 'user:42'],
] as const)('Q2 with the key file "%s" and logKeys %s, the audit trail has %s', (keyFile, logKeys, shown) => {
  const { world, machine } = createWorld();
  world.set('audit.data', 'prefix=user:');
  world.restart(machine, { encryption: { keyFile, keyCommand: '' }, logKeys });
  askRedis(world, machine, ['SET', 'user:42', 'a']);
  askRedis(world, machine, ['ACL', 'SETUSER', 'default', 'resetkeys']);
  expect(askRedis(world, machine, ['GET', 'user:42'])).toContain('NOPERM');
  const { data, access } = world.cluster.auditFiles.lines;
  expect([...data, ...access].map(({ details }) => details)).toEqual([[shown], [shown]]);
});
