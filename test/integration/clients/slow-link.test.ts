/** The SDK and a real node, connected by a link on which a large request takes seconds. */
import { once } from 'node:events';
import net from 'node:net';
import { expect, it, onTestFinished } from 'vitest';

import { ProxyPipe } from '../../../chaos/cluster/proxy-pipe.js';
import {
  createNodes,
  Sandbox,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { connect } from '../../../src/roots/sdk.js';
import { fillerOf } from '../../support/filler.js';

const LINK = { delayMs: 5, bytesPerSecond: 1_000_000 };
const VALUE_BYTES = 3_000_000;

it('the SDK sends a large write once, although its upload takes longer than a node may stay silent', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  // Nothing listens on the advertised address, so the client has to use its endpoint.
  const flags = ['--single', '--shards', '1', '--advertise-host', '127.0.0.2'];
  const [node] = (await createNodes(sandbox, 1, flags)) as [ServerNode];
  node.start();
  await untilReady(node, 'the node is ready');

  let uploadedBytes = 0;
  const pipes: ProxyPipe[] = [];
  const proxy = net.createServer({ noDelay: true }, (near) => {
    const far = net.connect({ host: '127.0.0.1', port: node.ports.grpc, noDelay: true });
    near.on('data', ({ length }) => void (uploadedBytes += length));
    for (const [source, target] of [
      [near, far],
      [far, near],
    ] as const) {
      source.on('error', () => undefined); // `close` follows
      const pipe = new ProxyPipe(
        source,
        target,
        () => LINK,
        () => undefined,
      );
      pipes.push(pipe);
    }
  });
  onTestFinished(() => {
    proxy.close();
    for (const pipe of pipes) pipe.close();
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');

  const { port } = proxy.address() as net.AddressInfo;
  const cache = await connect({ endpoints: [`127.0.0.1:${port}`], deadline: '60s' });
  onTestFinished(() => cache.close());
  await cache.set('large', Buffer.from(fillerOf(VALUE_BYTES)), { as: 'bytes' });
  expect(await cache.call('STRLEN', 'large')).toBe(VALUE_BYTES);
  expect(uploadedBytes).toBeGreaterThan(VALUE_BYTES);
  expect(uploadedBytes).toBeLessThan(2 * VALUE_BYTES);
});
