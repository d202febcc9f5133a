/** `quorate doctor` findings about a standby cluster, and whether the advice fixes them. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';
import type { Finding } from '../../../src/operations/findings/finding.js';
import { FollowingWorld, type SimulatedCommand } from '../worlds/following-world.js';

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-doctor-following-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** Starts a follower, and waits until its copy is complete. */
async function follow(world: FollowingWorld, stateFile: string): Promise<SimulatedCommand> {
  const follower = world.start(`follow source:1 --state-file ${path.join(directory, stateFile)}`);
  await world.until(() => follower.notes.some((note) => note.startsWith('the copy is complete')));
  return follower;
}

async function problemsOf(world: FollowingWorld): Promise<Finding[]> {
  const { findings } = JSON.parse((await world.run('doctor --json')).out) as { findings: Finding[] };
  return findings.filter(({ kind, severity }) => severity === 'problem' && kind !== 'no_users');
}

test('finding follower_behind: the follower is started again', () => {
  const world = new FollowingWorld(1, 1);
  return world.play(async (source) => {
    await source.set('a', 1);
    const follower = await follow(world, 'behind');
    await world.target.sleep(70_000);
    expect(await problemsOf(world)).toEqual([]);
    follower.kill();
    await world.target.sleep(70_000);
    expect(await problemsOf(world)).toMatchObject([{ kind: 'follower_behind' }]);
    await follow(world, 'behind');
    await world.until(async () => (await problemsOf(world)).length === 0);
  });
});

test.each(['promote --force', 'config reset readOnly.history'])(
  'finding follower_stopped: the source loses data, and the operator chooses %s',
  (choice) => {
    const world = new FollowingWorld(11, 1, { sync: false });
    return world.play(async (source) => {
      const { cluster } = world.source;
      await source.set('a', 1);
      const follower = await follow(world, choice.replaceAll(' ', '-'));
      world.source.loop.afterEvent = () => undefined;
      for (const machine of cluster.machines) cluster.crash(machine, 'power');
      for (const machine of cluster.machines) cluster.start(machine);
      await follower.ended;
      expect(await problemsOf(world)).toMatchObject([
        { kind: 'follower_stopped', next: expect.stringContaining(`\`quorate ${choice}\``) as string },
      ]);
      await world.run(`${choice} --yes`);
      if (choice.startsWith('config')) await follow(world, choice.replaceAll(' ', '-'));
      expect(await problemsOf(world)).toEqual([]);
    });
  },
);
