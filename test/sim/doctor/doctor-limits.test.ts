/** The `quorate doctor` finding for a command or script that keeps hitting a limit. */
import { expect, test } from 'vitest';

import { HITS_KEPT_MS } from '../../../src/server/api/limit-hits.js';
import { DoctorWorld } from '../worlds/doctor-world.js';

const SCRIPT = "for i = 1, 1500000 do end return redis.call('INCR', KEYS[1])";

test('finding limit_hit: it names the script and the setting, and goes away once the setting is raised', async () => {
  const world = await DoctorWorld.settled(1, 1);
  await world.json('config set work.stepsMax 1000000');
  world.run(1_000);
  const digest = /[0-9a-f]{40}/.exec(world.ask(['SCRIPT', 'LOAD', SCRIPT]).join())?.[0] ?? '';
  const runScript = (): string => world.ask(['EVALSHA', digest, '1', 'k']).join();
  for (let i = 0; i < 3; i++) {
    expect(await world.examine()).toEqual([]);
    expect(runScript()).toContain('work budget');
  }
  // All three replicas ran the script, but only the client's node counts its errors.
  const counts = world.three.flatMap(
    ({ settings }) => world.pageAt(settings.http)?.match(/^quorate_limit_hits_total.*/gm) ?? [],
  );
  expect(counts).toEqual(['quorate_limit_hits_total{limit="work_steps"} 3']);
  const { what, next } = await world.find('limit_hit');
  expect(what).toBe(`script ${digest} has recently failed 3 times because of the limit work_steps`);
  expect(next).toContain('raise work.stepsMax with `quorate config set work.stepsMax VALUE --endpoint ');

  await world.json('config set work.stepsMax 10000000');
  world.run(1_000);
  expect(runScript()).not.toContain('ERR');
  world.run(HITS_KEPT_MS);
  await world.untilGone('limit_hit');
});

test('finding limit_hit: it tells a node setting from a fixed limit', async () => {
  const world = await DoctorWorld.settled(1, 2);
  const [machine] = world.three;
  world.restart(machine, { limits: { ...machine.settings.limits, valueBytesMax: 10 } });
  for (let i = 0; i < 3; i++) world.ask(['SET', 'k', 'x'.repeat(11)]);
  for (let i = 0; i < 4; i++) world.ask(['KEYS', 'x'.repeat(1025)]);
  const findings = (await world.examine())?.filter(({ kind }) => kind === 'limit_hit');
  expect(findings?.map(({ what, next }) => `${what}: ${next}`)).toEqual([
    expect.stringMatching(/^command keys .* 4 times .* pattern_bytes: no setting raises/),
    expect.stringMatching(
      /^command set .* 3 times .* raise limits.valueBytesMax with `quorate config set limits.valueBytesMax VALUE /,
    ),
  ]);
});
