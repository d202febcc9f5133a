/** Which events keep the name of placed keys. The texts are those that release 0.1.0 stores. */
import { expect, it } from 'vitest';
import { withoutPlacedKeys } from '../../../../src/server/monitor/placement-events.js';

const FOR_SCRIPTS = ' (automatic: scripts use undeclared keys)';
const FOR_SIZE = ' (automatic: too large for cross-shard transactions)';

function shown(...texts: string[]): string[] {
  const events = texts.map((text) => ({
    kind: text.startsWith('plan') ? 'plan_started' : 'placement',
    text,
  }));
  return withoutPlacedKeys(events).map(({ text }) => text);
}

const lifeOf = (keys: string, why = ''): string[] => [
  `${keys} is placed in shard 2${why}`,
  `plan 7 (place) started: unplace ${keys}`,
  `${keys} is no longer placed`,
];

it.each([
  ['prefix', 'patient:ada:', FOR_SCRIPTS],
  ['key', 'a name with spaces', FOR_SIZE],
  ['key', 'ada is placed in shard 1', FOR_SIZE],
])('hides the %s "%s" of an automatic placement', (kind, name, why) => {
  expect(shown(...lifeOf(`${kind} ${name}`, why))).toEqual(lifeOf(`${kind} (hidden)`, why));
});

it("keeps an operator's prefix, and a database", () => {
  for (const life of [lifeOf('prefix bull:'), lifeOf('database 1', FOR_SCRIPTS)])
    expect(shown(...life)).toEqual(life);
});

it('hides a removed prefix if the event that added it is gone', () => {
  expect(shown('prefix patient:ada: is no longer placed')).toEqual(['prefix (hidden) is no longer placed']);
});
