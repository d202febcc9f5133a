/** Commands carry the digest of a script instead of its text, once the shard has stored it. */
import { beforeEach, expect, it, vi } from 'vitest';
import { Op } from '../../../../../../src/shard/protocol/index.js';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

const SCRIPT = `-- ${'x'.repeat(9000)}\nreturn redis.call('EXISTS', KEYS[1])`;

let harness: RespHarness;
let client: FakeStream;
let digest: string;
/** The commands sent to shards. Each is `store` or `run`, followed by `+text` if it includes the script's text. */
let sent: string[];

beforeEach(() => {
  const gateway = new KvGateway();
  const submit = gateway.submit.bind(gateway);
  sent = [];
  vi.spyOn(gateway, 'submit').mockImplementation((client, request) => {
    const { bytes, start, end } = request;
    const texts = Buffer.from(bytes.slice(start, end)).toString().split(SCRIPT).length - 1;
    sent.push((bytes[start] === Op.storeScript ? 'store' : 'run') + '+text'.repeat(texts));
    submit(client, request);
  });
  harness = new RespHarness({}, gateway);
  client = harness.connect();
  digest = harness.ask(client, multibulk('SCRIPT', 'LOAD', SCRIPT)).slice(5, 45);
});

const call = (command = 'EVALSHA', key = 'a'): string =>
  harness.ask(client, multibulk(command, command.includes('SHA') ? digest : SCRIPT, '1', key));

it.each(['EVAL', 'EVALSHA', 'EVALSHA_RO'])(
  '%s stores a script at its second use on each shard',
  (command) => {
    for (const key of ['a', 'a', 'a', 'a', 'b']) expect(call(command, key)).toBe(':0\r\n');
    expect(sent).toEqual(['run+text', 'store+text', 'run+text', 'run', 'run', 'run+text']);
  },
);

it('a script in use is renewed by its digest, and one that was idle is sent again', () => {
  call();
  call();
  sent = [];
  for (const idleMs of [40_000, 40_000, 70_000]) {
    harness.time.advance(idleMs);
    call();
  }
  expect(sent).toEqual(['store', 'run', 'store', 'run', 'store+text', 'run+text']);
});

it('a transaction has the text once, however often it runs the script', () => {
  const calls = multibulk('EVALSHA', digest, '1', 'a').repeat(100);
  expect(harness.ask(client, multibulk('MULTI') + calls + multibulk('EXEC'))).toContain(
    `*100\r\n${':0\r\n'.repeat(100)}`,
  );
  expect(sent).toEqual(['store+text', 'run+text']);
});

it.each([
  ['EVALSHA', '-NOSCRIPT'],
  ['EVAL', '-TRYAGAIN'],
])('%s fails once if the shard has lost the script, and then sends the text', (command, error) => {
  call();
  call();
  harness.gateway.loseState();
  expect(call(command)).toContain(error);
  expect(call(command)).toBe(':0\r\n');
});
