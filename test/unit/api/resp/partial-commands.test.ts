/** The budget for partially received commands, across all connections. */
import { describe, expect, it } from 'vitest';
import { INPUT_BYTES_MAX, multibulk, RespHarness, type FakeStream } from './resp-harness.js';

describe('partially received commands', () => {
  const LARGE = 'v'.repeat(INPUT_BYTES_MAX / 2);

  /** Sends a SET except for its last bytes. */
  function halfSent(harness: RespHarness, key: string): FakeStream {
    const client = harness.connect();
    harness.send(client, multibulk('SET', key, LARGE).slice(0, -10));
    harness.time.runTurn();
    return client;
  }

  it('E151 share one budget: above it reading stops, but small commands are served and the first large one completes', () => {
    const harness = new RespHarness();
    const [first, second, third] = ['a', 'b', 'c'].map((key) => halfSent(harness, key));
    expect([first?.paused, second?.paused, third?.paused]).toEqual([false, true, true]);
    expect(harness.ask(harness.connect(), multibulk('PING'))).toBe('+PONG\r\n');
    expect(harness.ask(first as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect([second?.paused, third?.paused]).toEqual([false, true]);
    expect(harness.ask(second as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect(harness.ask(third as FakeStream, LARGE.slice(0, 8) + '\r\n')).toBe('+OK\r\n');
    expect(harness.input.bytes).toBe(0);
  });

  it('E151 a client that stops in the middle of a command is rejected when others wait for its memory', () => {
    const harness = new RespHarness();
    const [silent, , waiting] = ['a', 'b', 'c'].map((key) => halfSent(harness, key)) as FakeStream[];
    for (let i = 0; i < 3; i++) harness.time.advance(1_000);
    harness.settle();
    expect(silent?.text).toBe(
      '-ERR the client sent the command too slowly while the node was low on memory for incoming requests\r\n',
    );
    expect(silent?.ended).toBe(true);
    expect(waiting?.paused).toBe(false);
  });
});
