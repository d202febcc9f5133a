/** A node forwards cluster state changes that it can't make itself to the meta group's leader, at most once. */
import { expect, test } from 'vitest';
import type { ControlFailure } from '../../../src/foundation/ports/index.js';
import { PlainWorld } from '../worlds/plain-world.js';

test('two nodes that each consider the other the meta group leader do not forward a call in a loop', () => {
  const world = new PlainWorld(2, 3);
  world.run(1000); // until the meta group's log has its first state
  const leader = world.leaderOf(0);
  const other = world.cluster.machines.find((machine) => machine !== leader);
  if (other === undefined) throw new Error('no other node');
  const ask = (forwarded: boolean): ControlFailure | 'answered' => {
    const replies: (ControlFailure | 'answered')[] = [];
    const request = { action: 'list', name: '', value: '', ...(forwarded ? { forwarded } : null) } as const;
    world.cluster.call(other, 'config', request, (failure) => replies.push(failure ?? 'answered'));
    world.until('answered', 5000, () => (replies.length === 0 ? 'no answer' : null));
    return replies[0] as ControlFailure | 'answered';
  };
  expect(ask(false)).toBe('answered');
  expect(ask(true)).toMatchObject({ code: 'SHARD_LEADER_UNKNOWN' });
});
