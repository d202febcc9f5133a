/** `quorate doctor` findings about a shard that should split but doesn't, and whether the advice helps. */
import { expect, test } from 'vitest';
import { DoctorWorld } from '../worlds/doctor-world.js';

const SCRIPT = "return redis.call('INCR', KEYS[1]) + redis.call('INCR', 'bull:q:' .. ARGV[1])";

test('finding split_blocked: a large shard whose scripts span slots splits only once their keys are placed', async () => {
  const world = await DoctorWorld.settled(1, 1);
  world.set('shards.autoPlace', 'off');
  world.set('internal.loadWindowMs', '3000');
  world.set('shards.splitBytes', '1mb');
  const runScript = (id: number): string => world.ask(['EVAL', SCRIPT, '1', 'bull:q:id', String(id)]).join();
  runScript(0);
  world.fill('k', 300, 4000);
  world.run(20_000);
  expect(world.plan(1)).toBeNull();
  expect((await world.quorate('events --kind balance')).out).toContain('not splitting shard 1');
  const finding = await world.find('split_blocked');
  expect(finding.what).toContain('bull:');
  expect(finding.commands).toEqual([expect.stringMatching(/^quorate place bullmq/)]);

  await world.follow(finding);
  world.until('split', 60_000, () => {
    const plans = world.checkers.truth.state?.plans ?? [];
    return plans.some(({ kind, state }) => kind === 'split' && state === 'done')
      ? null
      : JSON.stringify(plans);
  });
  for (let id = 1; id < 20; id++) expect(runScript(id)).toContain(`"value":${id + 2}`);
  await world.untilGone('split_blocked');
});

test('finding shard_too_large: an alert comes long before the limit, although automatic splits are off', async () => {
  const world = await DoctorWorld.settled(1, 2);
  world.set('shards.autoSplit', 'off');
  world.set('shards.splitBytes', '1mb');
  for (const prefix of ['a', 'b']) world.fill(prefix, 300, 4000);
  world.run(310_000);
  expect((await world.quorate('events --kind alert')).out).toContain('QuorateShardTooLarge');
  const finding = await world.find('shard_too_large');
  expect(finding.severity).toBe('problem');
  await world.follow(finding);
  await world.untilGone('shard_too_large');
});
