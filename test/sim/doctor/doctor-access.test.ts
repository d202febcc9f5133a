/** `quorate doctor` findings about open listeners and the audit trail, and whether the advice fixes them. */
import { afterEach, expect, test, vi } from 'vitest';
import { DoctorWorld } from '../worlds/doctor-world.js';

afterEach(() => void vi.unstubAllEnvs());

test('finding no_users, login_optional, tls_off: the cluster is secured step by step', async () => {
  const world = await DoctorWorld.settled(2, 35);
  world.accepted.clear();
  vi.stubEnv('QUORATE_NEW_PASSWORD', 'secret');
  const open = await world.find('no_users');
  expect(open.what).toBe(
    'other machines can connect to grpc, resp, http on nodes 1, 2, 3 without logging in',
  );
  await world.follow(open);
  await world.follow(await world.find('login_optional'));
  world.run(1_000);
  expect(await world.examine()).toBeNull();
  vi.stubEnv('QUORATE_USER', 'admin');
  vi.stubEnv('QUORATE_PASSWORD', 'secret');
  expect((await world.examine())?.map(({ kind }) => kind)).toEqual(['tls_off']);
  // The simulator has no TLS, so only the settings change.
  for (const machine of world.three)
    world.restart(machine, { insecure: false, tls: { ...machine.settings.tls, cert: 'node.crt' } });
  await world.untilGone();
});

test('finding metrics_missing: a user with the monitor role can check everything', async () => {
  const world = await DoctorWorld.settled(2, 10);
  world.accepted.add('login_optional');
  expect(world.ask(['ACL', 'SETUSER', 'ops', 'on', '>secret', '+quorate|status'])).toEqual([
    expect.stringContaining('OK'),
  ]);
  vi.stubEnv('QUORATE_NEW_PASSWORD', 'secret');
  await world.json('user add watcher --role monitor');
  world.run(1_000);
  vi.stubEnv('QUORATE_USER', 'ops');
  vi.stubEnv('QUORATE_PASSWORD', 'secret');
  expect((await world.find('metrics_missing')).next).toContain('monitor');
  vi.stubEnv('QUORATE_USER', 'watcher');
  await world.untilGone('metrics_missing');
  world.restart(world.three[1], { log: { ...world.three[1].settings.log, sync: false } });
  expect((await world.find('log_not_synced')).what).toMatch(/^node 2: /);
});

test('finding recovery_on: the node is started without it', async () => {
  const world = await DoctorWorld.settled(2, 36);
  world.restart(world.three[1], { auth: { adminPasswordFile: '', recovery: true } });
  expect((await world.find('recovery_on')).severity).toBe('problem');
  world.restart(world.three[1], { auth: { adminPasswordFile: '', recovery: false } });
  await world.untilGone();
});

test('finding audit_lost: once the directory is writable, the audit trail records the gap', async () => {
  const world = await DoctorWorld.settled(2, 37);
  const { auditFiles } = world.cluster;
  const change = `quorate config reset rebalance --endpoint ${world.three[0].settings.grpc}`;
  auditFiles.error = new Error('permission denied');
  expect((await world.type(change)).code).toBe(0);
  expect((await world.find('audit_lost')).what).toMatch(
    /^node 1 has lost 1 audit trail line in the last hour$/,
  );
  auditFiles.error = null;
  await world.type(change);
  expect(auditFiles.lines.admin.slice(-2)).toMatchObject([
    { action: 'config|reset' },
    { action: 'lost', count: 1 },
  ]);
});
