/** The client adds one listener per abort signal, however many calls use the signal. */
import { expect, it } from 'vitest';
import { ClientWorld, outcomeOf } from './client-world.js';

it('a signal shared by many calls has one listener, which cancels them all', async () => {
  const world = new ClientWorld();
  const client = await world.client();
  for (const node of world.cluster.nodes) node.holds = true;
  const controller = new AbortController();
  const { signal } = controller;
  let listeners = 0;
  const counted = {
    get aborted() {
      return signal.aborted;
    },
    get reason(): unknown {
      return signal.reason;
    },
    addEventListener(type: 'abort', listener: () => void) {
      listeners++;
      signal.addEventListener(type, listener);
    },
    removeEventListener(type: 'abort', listener: () => void) {
      listeners--;
      signal.removeEventListener(type, listener);
    },
  };
  const calls = Array.from({ length: 20 }, (_, i) => outcomeOf(client.get(`k${i}`, { signal: counted })));
  const many = outcomeOf(client.deleteMany(['a', 'b', 'c'], { signal: counted }));
  await world.run(20);
  expect(listeners).toBe(1);
  const reason = new Error('enough');
  controller.abort(reason);
  await world.run(0);
  expect([...calls, many].every(({ error }) => error === reason)).toBe(true);
  expect([listeners, client.pendingCount]).toEqual([0, 0]);
});
