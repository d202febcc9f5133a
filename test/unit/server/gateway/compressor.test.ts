import { expect, test } from 'vitest';
import { BUFFERS, Prng } from '../../../../src/foundation/base/index.js';
import { RequestCompressor } from '../../../../src/server/gateway/compression/compressor.js';
import { internalClient, Request, type GatewayClient } from '../../../../src/server/gateway/request.js';
import { pageOf, randomBytesOf, withCompression } from '../../../support/compressed-strings.js';
import { call } from '../../../support/loop/commands.js';

const MIB = 1024 * 1024;

function setUp() {
  const due: (() => void)[] = [];
  const sent: { token: number; bytes: Uint8Array }[] = [];
  const compressor = new RequestCompressor(
    { bytesMin: 1024, allows: (bytes, start) => bytes[start] !== '!'.charCodeAt(0) },
    { soon: (run) => void due.push(run) },
    (_, request) => sent.push({ token: request.token, bytes: request.view().slice() }),
  );
  const submit = (client: GatewayClient, token: number, bytes: Uint8Array, staysPlain = false): void => {
    const lent = bytes.slice();
    compressor.submit(client, Object.assign(Request.of(lent, 0), { token, staysPlain }));
    lent.fill(0);
  };
  const runTurns = (): number => {
    let turns = 0;
    for (; due.length > 0; turns++) due.shift()!();
    return turns;
  };
  return { compressor, sent, submit, runTurns, tokens: () => sent.map(({ token }) => token) };
}

test("a long value takes many turns, and holds up only its own client's requests", () => {
  const { compressor, sent, submit, runTurns, tokens } = setUp();
  const [a, b, prng] = [internalClient(), internalClient(), new Prng(1)];
  const { ownedCount } = BUFFERS;
  const requests = [
    call('set', 'long', pageOf(prng, 8 * MIB)),
    call('get', 'long'),
    call('set', 'medium', pageOf(prng, MIB)),
    call('set', 'short', pageOf(prng, 5000)),
  ];
  for (const [token, request] of requests.entries()) submit(token < 2 ? a : b, token, request);
  submit(internalClient(), 4, call('get', 'other'));
  let roomCount = 0;
  compressor.onRoom(() => roomCount++);
  expect([tokens(), compressor.hasRoom]).toEqual([[4], false]);
  expect(runTurns()).toBeGreaterThanOrEqual(18);
  expect([tokens(), compressor.hasRoom, roomCount]).toEqual([[4, 2, 3, 0, 1], true, 1]);
  for (const { token, bytes } of sent.slice(1))
    expect(bytes).toEqual(withCompression(requests[token]!, 1024));
  expect(sent[3]!.bytes.length).toBeLessThan(4 * MIB);
  expect(BUFFERS.ownedCount).toBe(ownedCount);
});

test('a request is sent unchanged if its value is short, random or excluded', () => {
  const { sent, submit } = setUp();
  const [client, prng] = [internalClient(), new Prng(2)];
  const page = pageOf(prng, 5000);
  const requests = [
    call('set', 'k', page),
    call('set', 'k', pageOf(prng, 1000), 'ifeq', page),
    call('set', 'k', randomBytesOf(prng, 100_000)),
    call('set', '!k', page),
    call('append', 'k', page),
  ];
  for (const [token, request] of requests.entries()) submit(client, token, request, token === 0);
  expect(sent.map(({ bytes }) => bytes)).toEqual(requests);
});

test('the requests of a client that leaves are passed on at once', () => {
  const { compressor, sent, submit, runTurns } = setUp();
  const client = internalClient();
  const { ownedCount } = BUFFERS;
  const requests = [call('set', 'k', pageOf(new Prng(3), MIB)), call('del', 'other')];
  for (const [token, request] of requests.entries()) submit(client, token, request);
  compressor.flush(client.queue);
  runTurns();
  expect(sent.map(({ bytes }) => bytes)).toEqual(requests);
  expect(BUFFERS.ownedCount).toBe(ownedCount);
});
