import { expect, it } from 'vitest';
import { gather } from '../../../../src/foundation/base/index.js';

it('waits for every reply, and returns the results in the order of the items', () => {
  const replies: (() => void)[] = [];
  const calls: string[][] = [];
  gather<string, string>(
    ['a', 'b', 'c'],
    (item, reply) => (item === 'b' ? reply('B') : replies.push(() => reply(item.toUpperCase()))),
    (results) => calls.push(results),
  );
  replies.pop()?.();
  expect(calls).toEqual([]);
  replies.pop()?.();
  expect(calls).toEqual([['A', 'B', 'C']]);
});

it.each([[[]], [[1, 2]]])('finishes once, before it returns, if no step of %j waits', (items: number[]) => {
  const calls: number[][] = [];
  gather<number, number>(
    items,
    (item, reply) => reply(item),
    (results) => calls.push(results),
  );
  expect(calls).toEqual([items]);
});
