/** Runs `quorate proxy` as a process of a simulated world. */
import { crc32, createSha1 } from '../../../src/adapters/hashes.js';
import { MetricsRegistry, Prng } from '../../../src/foundation/base/index.js';
import type { ConnectStream } from '../../../src/foundation/ports/index.js';
import { PROXY_DEFAULTS, RespProxy, type ProxyOptions } from '../../../src/proxy/index.js';
import type { Owner, SimLoop } from './loop.js';
import type { SimNetwork } from './network.js';
import { KeptLog, NodeClock, NodeTimers, SeededEntropy } from './ports.js';

export interface SimProxy {
  /** Where clients connect. */
  readonly address: string;
  readonly owner: Owner;
  readonly proxy: RespProxy;
  readonly metrics: MetricsRegistry;
  readonly log: KeptLog;
}

/** `intercept` can wrap the proxy's connections to nodes, for example to resolve names or to lose replies. */
export function startSimProxy(
  { loop, network }: { readonly loop: SimLoop; readonly network: SimNetwork },
  options: Partial<ProxyOptions> & Pick<ProxyOptions, 'seeds'>,
  intercept = (connect: ConnectStream): ConnectStream => connect,
): SimProxy {
  const owner = loop.owner();
  const name = `proxy${owner}`;
  const clock = new NodeClock(loop, 1, 0);
  const log = new KeptLog(loop, name, null, () => undefined);
  const metrics = new MetricsRegistry();
  const proxy = new RespProxy(
    {
      clock,
      timers: new NodeTimers(loop, owner, clock, name),
      entropy: new SeededEntropy(new Prng(owner)),
      logger: log.logger(),
      metrics,
      crc32,
      createSha1,
      connect: intercept((to, handler) => network.connectStream(owner, to, handler)),
    },
    { ...PROXY_DEFAULTS, ...options },
  );
  const address = `${name}:6379`;
  network.streams(owner).listen(
    address,
    (stream) => proxy.accept(stream),
    (error) => {
      if (error !== null) throw error;
    },
  );
  return { address, owner, proxy, metrics, log };
}
