/**
 * The chaos harness counts how often a Redis Cluster library may have run a command. That relies on how each library
 * retries, so this runs the real libraries against a server that follows a script.
 */
import { once } from 'node:events';
import net, { type AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';

import { connectIoredis, connectNodeRedis } from '../../../chaos/clients/cluster-libraries.js';

/** Returns the address of a cluster of one node, which answers each INCR with the next step. */
async function serve(steps: string[]): Promise<string> {
  const server = net.createServer((socket) => {
    const { port } = server.address() as AddressInfo;
    const replies: Readonly<Record<string, string>> = {
      'cluster slots': `*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n$9\r\n127.0.0.1\r\n:${port}\r\n$1\r\na`,
      'cluster info': '$16\r\ncluster_state:ok',
      'hello 3': '%1\r\n+proto\r\n:3',
    };
    socket.on('error', () => undefined);
    socket.on('data', (bytes) => {
      for (const command of bytes
        .toString()
        .split(/\*\d+\r\n/)
        .slice(1)) {
        const [, name, , argument] = command.toLowerCase().split('\r\n');
        const reply = name === 'incr' ? steps.shift() : (replies[`${name} ${argument}`] ?? '+OK');
        if (reply === 'close') socket.destroy();
        else socket.write(`${reply === 'moved' ? `-MOVED 7629 127.0.0.1:${port}` : reply}\r\n`);
      }
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const CONNECT = { ioredis: connectIoredis, 'node-redis': connectNodeRedis };

it.each([
  ['ioredis', 'moved,-TRYAGAIN later,-CLUSTERDOWN later,:1', 1, 0],
  ['ioredis', 'close,moved,:2', 2, 1],
  ['ioredis', 'close,-OUTCOMEUNKNOWN lost', undefined, 2],
  ['ioredis', 'close,-MISCONF full', undefined, 1],
  ['node-redis', 'moved,:1', 1, 0],
  ['node-redis', 'moved,close', undefined, 1],
  ['node-redis', '-OUTCOMEUNKNOWN lost', undefined, 1],
  ['node-redis', '-CLUSTERDOWN later', undefined, 0],
] as const)(
  '%s after %s returns %s, and %i other writes may have run',
  async (name, script, reply, doubts) => {
    const steps = script.split(',');
    const address = await serve(steps);
    const library = await CONNECT[name](() => [address]);
    onTestFinished(() => library.close());
    expect(await library.call(['INCR', 'k'])).toEqual({ reply, doubts });
    expect([steps, library.redirects()]).toEqual([[], Number(script.includes('moved'))]);
  },
);
