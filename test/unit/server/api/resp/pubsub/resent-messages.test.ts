/** A node recognizes the messages that a resumable connection publishes again. */
import { expect, test } from 'vitest';
import { ResentMessages } from '../../../../../../src/server/api/resp/pubsub/resent-messages.js';
import { RespHarness } from '../resp-harness.js';

test('PS11 a message is new only once, in any order, and not after its reply has arrived', () => {
  const resent = new ResentMessages();
  const isNew = (number: number, ordinal = 0, acknowledged = 0, publisher = 1): boolean =>
    typeof resent.add({ publisher, number, ordinal, acknowledged }) !== 'number';
  expect([isNew(2), isNew(1), isNew(2, 1), isNew(2, 0, 0, 7)]).toEqual([true, true, true, true]);
  expect([isNew(1), isNew(2), isNew(2, 1)]).toEqual([false, false, false]);
  expect([isNew(5, 0, 4), isNew(3), isNew(5)]).toEqual([true, false, false]);
});

test('PS11 a resent PUBLISH gets its original count, or an error without a publisher ID', () => {
  const harness = new RespHarness();
  const subscriber = harness.connect();
  harness.ask(subscriber, 'SUBSCRIBE c\r\n');
  const publish = (options: string): string =>
    harness.ask(harness.connect(), `SESSION BEGIN ${options}\r\nPUBLISH c hello\r\n`);
  expect([publish('PUBLISHER 9'), publish('SENT 1 PUBLISHER 9')]).toEqual(['+OK\r\n:1\r\n', '+OK\r\n:1\r\n']);
  expect(publish('SENT 1')).toContain('-OUTCOMEUNKNOWN');
  expect(subscriber.text.match(/hello/g)).toHaveLength(1);
});
