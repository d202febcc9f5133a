/** The SDK's connections over real sockets, when DNS is slow or a host name resolves to a new address. */
import { afterEach, expect, it } from 'vitest';
import { NameResolver } from '../../../../src/adapters/dns/name-resolver.js';
import { createGrpcClientTransport } from '../../../../src/adapters/grpc/client-transport.js';
import { MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { connectWith } from '../../../../src/client/index.js';
import type { CacheHandler, MessageStreamHandler } from '../../../../src/foundation/ports/index.js';
import { createSdkPorts } from '../../../../src/roots/sdk-ports.js';
import { grpcServer, onlyCache } from '../../../support/clients/rpc-handlers.js';
import { skipWithout } from '../../../support/platforms/features.js';

const NAME = 'moving.test';
const HANDLER: MessageStreamHandler = {
  onMessage: () => undefined,
  onDrain: () => undefined,
  onHalfClose: () => undefined,
  onClose: () => undefined,
};
const CACHE: CacheHandler = {
  unary: () => () => undefined,
  pipeline: () => HANDLER,
  watch: () => HANDLER,
  watchShardMap: () => HANDLER,
};

const closers: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0)) await close();
});

function listen(address: string): Promise<{ port: number; close: () => Promise<void> }> {
  return new Promise((resolve, reject) => {
    grpcServer({}, new MetricsRegistry()).listen(address, onlyCache(CACHE), (error, bound, end) => {
      if (error !== null) return reject(error);
      let closing: Promise<void> | null = null;
      const close = (): Promise<void> => (closing ??= new Promise((closed) => end(closed)));
      closers.push(close);
      resolve({ port: Number(bound.split(':')[1]), close });
    });
  });
}

it('looks a name up again soon after its address has changed', async (context) => {
  skipWithout('loopback addresses other than 127.0.0.1', context);
  const first = await listen('127.0.0.1:0');
  await listen(`127.0.0.2:${first.port}`);
  let address = '127.0.0.1';
  const transport = createGrpcClientTransport(
    null,
    '',
    '',
    new NameResolver(null, () => Promise.resolve([address])),
  );
  closers.push(() => Promise.resolve(transport.close()));
  /** Whether a new stream can be opened now. */
  const opens = (): Promise<boolean> =>
    new Promise((resolve) => {
      const stream = transport.openPipeline(`${NAME}:${first.port}`, {
        onOpen: () => {
          stream.close();
          resolve(true);
        },
        onMessage: () => undefined,
        onDrain: () => undefined,
        onEnd: () => resolve(false),
      });
    });
  expect(await opens()).toBe(true);
  address = '127.0.0.2';
  await first.close();
  await expect.poll(opens, { timeout: 20_000, interval: 100 }).toBe(true);
}, 30_000);

it("looks all endpoints up at once, so that slow lookups don't add up", async () => {
  const asked = new Set<string>();
  const names = new NameResolver(null, (host) => new Promise(() => asked.add(host)));
  const options = { endpoints: ['a.test:1', 'b.test:1', 'c.test:1'], lazy: true };
  const transport = createGrpcClientTransport(null, '', '', names);
  const client = await connectWith({ ...(await createSdkPorts(options)), transport }, options);
  closers.push(() => client.close());
  expect([...asked].sort()).toEqual(['a.test', 'b.test', 'c.test']);
});
