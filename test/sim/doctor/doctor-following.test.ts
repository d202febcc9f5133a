/** `quorate doctor` findings about a standby cluster, and whether the advice fixes them. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';
import type { Finding, FindingKind } from '../../../src/operations/findings/finding.js';
import { stateOf } from '../../support/clients/cluster-keys.js';
import { FollowingWorld, type SimulatedCommand } from '../worlds/following-world.js';

/** The simulated standby is one node without users or TLS. */
const USUAL_KINDS: readonly FindingKind[] = ['no_users', 'tls_off', 'too_few_replicas'];
const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-doctor-following-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** Starts a follower, and waits until its copy is complete. */
async function follow(world: FollowingWorld, stateFile: string): Promise<SimulatedCommand> {
  const follower = world.start(`follow source:1 --state-file ${path.join(directory, stateFile)}`);
  await world.until(() => follower.notes.some((note) => note.startsWith('the copy is complete')));
  return follower;
}

async function findingsOf(world: FollowingWorld): Promise<Finding[]> {
  const { findings } = JSON.parse((await world.run('doctor --json')).out) as { findings: Finding[] };
  return findings.filter(({ kind }) => !USUAL_KINDS.includes(kind));
}

test('finding copy_unfinished: the follower that died during its first copy is started again', () => {
  const world = new FollowingWorld(2, 1);
  return world.play(async (source) => {
    await world.write(
      source,
      Array.from({ length: 2_000 }, (_, i) => stateOf(`key:${i}`, 'x')),
    );
    const killed = world.start(`follow source:1 --state-file ${path.join(directory, 'unfinished')}`);
    while (!(await world.run('config get readOnly')).out.includes('follows')) await world.target.sleep(2);
    killed.kill();
    expect(await findingsOf(world)).toMatchObject([{ kind: 'copy_unfinished', severity: 'notice' }]);
    await follow(world, 'unfinished');
    await world.until(async () => (await findingsOf(world)).length === 0);
  });
});

test('finding follower_behind: the follower is started again', () => {
  const world = new FollowingWorld(1, 1);
  return world.play(async (source) => {
    await source.set('a', 1);
    const follower = await follow(world, 'behind');
    await world.target.sleep(70_000);
    expect(await findingsOf(world)).toEqual([]);
    follower.kill();
    await world.target.sleep(70_000);
    expect(await findingsOf(world)).toMatchObject([{ kind: 'follower_behind' }]);
    await follow(world, 'behind');
    await world.until(async () => (await findingsOf(world)).length === 0);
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
      expect(await findingsOf(world)).toMatchObject([
        {
          kind: 'follower_stopped',
          next: expect.stringContaining(`\`quorate ${choice} --endpoint `) as string,
        },
      ]);
      await world.run(`${choice} --yes`);
      if (choice.startsWith('config')) await follow(world, choice.replaceAll(' ', '-'));
      expect(await findingsOf(world)).toEqual([]);
    });
  },
);
