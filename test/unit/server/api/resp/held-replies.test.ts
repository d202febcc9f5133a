/** A pipeline's replies leave in one write (docs/design/requests.md#short-paths). The test delivers results one by one. */
import { describe, expect, it } from 'vitest';
import { multibulk, RespHarness } from './resp-harness.js';

/** Each key is in a different shard. */
const KEYS = ['a', 'b', 'c'];
const GETS = KEYS.map((key) => multibulk('GET', key)).join('');
const SETS = KEYS.map((key) => multibulk('SET', key, '1')).join('');
const NIL = '$-1\r\n';
const OK = '+OK\r\n';

function setUp() {
  const harness = new RespHarness();
  const client = harness.connect();
  /** Runs a turn, and returns the writes since the last call. */
  const turn = (): string[] => {
    harness.time.runTurn();
    return client.writes.splice(0).map(String);
  };
  const deliver = (): string[] => {
    harness.gateway.deliver(0);
    return turn();
  };
  return { harness, client, turn, deliver, send: (bytes: string) => harness.send(client, bytes) };
}

describe('replies are held', () => {
  it.each([
    ['reads', GETS, NIL],
    ['writes', SETS, OK],
  ])('until all shards have answered a pipeline of %s', (_kind, pipeline, reply) => {
    const { harness, send, deliver } = setUp();
    for (let round = 0; round < 2; round++) {
      send(pipeline);
      expect(new Set(harness.gateway.waiting.map(({ shard }) => shard)).size).toBe(3);
      expect([deliver(), deliver(), deliver()]).toEqual([[], [], [reply.repeat(3)]]);
    }
  });

  it('for 10 ms at most, and only once per pipeline', () => {
    const { harness, send, deliver, turn } = setUp();
    for (let round = 0; round < 2; round++) {
      send(GETS);
      expect(deliver()).toEqual([]);
      harness.time.advance(9);
      expect(turn()).toEqual([]);
      harness.time.advance(1);
      expect([turn(), deliver(), deliver()]).toEqual([[NIL], [NIL], [NIL]]);
    }
  });

  it.each(['QUIT', 'a half-close', 'a shutdown'])('and not lost after %s', (end) => {
    const { harness, client, send, deliver } = setUp();
    send(end === 'QUIT' ? GETS + multibulk('QUIT') : GETS);
    expect(deliver()).toEqual([]);
    if (end === 'a half-close') client.handler?.onEnd?.();
    if (end === 'a shutdown') harness.server.close(() => undefined);
    harness.settle();
    expect(client.text).toBe(NIL.repeat(3) + (end === 'QUIT' ? OK : ''));
    expect(client.ended).toBe(true);
  });
});

describe('replies are not held', () => {
  it('in a pipeline of reads and writes', () => {
    const { send, deliver } = setUp();
    send(multibulk('GET', 'a') + multibulk('SET', 'b', '1'));
    expect([deliver(), deliver()]).toEqual([[NIL], [OK]]);
  });

  it('in a pipeline of reads and writes that is read over several turns', () => {
    const { harness, send, deliver, turn } = setUp();
    harness.gateway.hasRoom = false;
    send(multibulk('GET', 'a') + multibulk('SET', 'b', '1'));
    harness.gateway.giveRoom();
    expect([turn(), deliver(), deliver()]).toEqual([[], [NIL], [OK]]);
  });

  it('for a client that keeps sending', () => {
    const { send, deliver } = setUp();
    send(multibulk('GET', 'a'));
    send(multibulk('GET', 'b'));
    expect([deliver(), deliver()]).toEqual([[NIL], [NIL]]);
  });

  it('once the client sends more', () => {
    const { send, deliver, turn } = setUp();
    send(GETS);
    expect(deliver()).toEqual([]);
    send(multibulk('GET', 'a'));
    expect([turn(), deliver()]).toEqual([[NIL], [NIL]]);
  });

  it.each([
    [16 * 1024, 0],
    [16 * 1024 + 1, 1],
  ])('above 16 KiB: %i bytes cause %i writes', (replyBytes, writes) => {
    const { harness, send, deliver } = setUp();
    harness.ask(harness.connect(), multibulk('SET', 'a', 'x'.repeat(replyBytes - '$16384\r\n\r\n'.length)));
    send(GETS);
    expect(deliver()).toHaveLength(writes);
  });

  it('once a message is pushed', () => {
    const { harness, client, send, deliver, turn } = setUp();
    harness.ask(client, multibulk('HELLO', '3') + multibulk('SUBSCRIBE', 'news'));
    turn();
    send(GETS);
    expect(deliver()).toEqual([]);
    harness.send(harness.connect(), multibulk('PUBLISH', 'news', 'hello'));
    expect(turn().join('')).toMatch(/^_\r\n/);
  });
});
