/** Random Lua programs get the same replies from Redis and from Quorate. `npm run fuzz -- lua` runs more of them. */
import { afterEach, expect, it } from 'vitest';

import { hasRedis, NO_REDIS } from '../../differential/servers.js';
import { DifferentialMode, inProcessQuorate, redisIn, type Server } from '../../fuzz/lua/differential.js';
import { shrink } from '../../fuzz/lua/mode.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';

const PROGRAMS = 400;

const sandboxes: Sandbox[] = [];
afterEach(async () => {
  for (const sandbox of sandboxes.splice(0)) await sandbox.close();
});

function startRedis(context: { skip(reason: string): void }): Promise<Server> {
  if (!hasRedis()) context.skip(NO_REDIS);
  const sandbox = new Sandbox();
  sandboxes.push(sandbox);
  return redisIn(sandbox);
}

it('random Lua programs get the same replies as in Redis', async (context) => {
  const mode = new DifferentialMode(await startRedis(context), inProcessQuorate());
  for (let seed = 1; seed <= PROGRAMS; seed++)
    expect(await mode.check(mode.generate(seed), seed), `seed ${seed}`).toBeNull();
  expect(mode.counts.finished).toBeGreaterThan(0.75 * PROGRAMS);
  expect(mode.counts.tracedErrors).toBeLessThan(0.25 * mode.counts.traced);
});

it('the comparison finds a planted bug, and shrinks the program', async (context) => {
  const quorate = inProcessQuorate();
  const broken: Server = (commands) =>
    quorate(commands.map((words) => words.map((word) => word.replaceAll('math.floor', 'math.ceil'))));
  const mode = new DifferentialMode(await startRedis(context), broken);
  let seed = 1;
  const fails = async (source: string): Promise<boolean> => (await mode.check(source, seed)) !== null;
  while (!(await fails(mode.generate(seed)))) expect(++seed).toBeLessThan(PROGRAMS);
  const shrunk = await shrink(mode.generate(seed), fails);
  expect(shrunk).toContain('math.floor');
  expect(shrunk.length).toBeLessThan(mode.generate(seed).length);
});
