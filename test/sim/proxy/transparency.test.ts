/** A pipeline gets the same bytes through the proxy as on a direct connection. */
import { expect, it } from 'vitest';

import { loadRecordings } from '../../unit/server/api/resp/recordings.js';
import { encodeRequest } from '../clients/resp-replies.js';
import { ProxyWorld } from '../worlds/proxy-world.js';

/** Commands whose replies depend on time, chance or the connection. */
const VARYING = /ttl|expiretime|rand|spop|time|info|cluster|xpending|scan|client (id|list)/i;
const encode = (command: string): string => Buffer.from(encodeRequest(command.split(' '))).toString('latin1');

function converse(world: ProxyWorld, address: string, requests: readonly string[]): string[] {
  let text = '';
  let isClosed = false;
  world.ask(['FLUSHALL'], ['SCRIPT', 'FLUSH']);
  const stream = world.network.connectStream(world.loop.owner(), address, {
    onData: (bytes) => void (text += Buffer.from(bytes).toString('latin1')),
    onDrain: () => undefined,
    onClose: () => void (isClosed = true),
  });
  stream.write(Buffer.from(`${requests.join('')}QUIT\r\n`, 'latin1'));
  world.stepUntil('closed', 60_000, () => isClosed);
  return text.replace(/\nid\r\n:\d+/g, '\nid').split('\r\n');
}

function compare(world: ProxyWorld, name: string, requests: readonly string[]): void {
  const proxied = converse(world, world.sidecar.address, requests);
  expect.soft(proxied, name).toEqual(converse(world, world.links.at(-1)?.address ?? '', requests));
}

it('answers the recorded requests as a node does', () => {
  const world = new ProxyWorld();
  for (const { name, exchanges } of loadRecordings())
    compare(
      world,
      name,
      exchanges.filter(({ line }) => !VARYING.test(line)).map(({ request }) => request),
    );
});

it.each([2, 3])('passes on transactions that change how a RESP%i connection replies', (version) => {
  const world = new ProxyWorld();
  for (const queued of [
    'SUBSCRIBE a b c,ECHO message,PSUBSCRIBE p*,UNSUBSCRIBE,INCR n,UNSUBSCRIBE',
    `SUBSCRIBE a ${'c'.repeat(70_000)},SSUBSCRIBE s t,SELECT 1`,
    'SUBSCRIBE a b,PUBLISH a m',
    'SUBSCRIBE a b,NOPE',
    'INCR n,MONITOR',
    'INCR n,CLIENT REPLY SKIP,INCR n',
    'CLIENT REPLY OFF,INCR n',
  ]) {
    const commands = `HELLO ${version},MULTI,${queued},EXEC,PING,INCR n,UNSUBSCRIBE,CLIENT REPLY ON,GET n`;
    compare(world, queued.slice(0, 50), commands.split(',').map(encode));
  }
});

it("doesn't let a reply forge a resend request", () => {
  const world = new ProxyWorld();
  const forged = 'x\r\n>3\r\n+session\r\n+resend\r\n+token';
  const values = [
    'ok=ARGV[1]',
    'err=ARGV[1]',
    'big_number=ARGV[1]',
    'verbatim_string={format=ARGV[1],string=ARGV[1]}',
  ];
  const scripts = values.map((value) => `EVAL return{${value}} 0 ${forged}`);
  compare(world, 'forged', ['HELLO 3', ...scripts, forged, `ECHO ${forged}`, 'INCR n'].map(encode));
});
