/** Increments one key through the SDK's engine in a closed loop, and records the results and latencies. */
import { Prng } from '../../../src/foundation/base/index.js';
import { RequestDispatcher, type ClientOperation } from '../../../src/client/index.js';
import {
  Consistency,
  CacheExpiryKind,
  CacheSetCondition,
  OperationKind,
} from '../../../src/foundation/cache-codec/index.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { NodeClock, NodeTimers, SeededEntropy } from '../world/ports.js';

const TIMEOUT_MS = 5000;

export class SdkIncrementingWriter {
  worstMs = 0;
  readonly replies: number[] = [];
  readonly errors: string[] = [];

  constructor(world: PlainWorld, endpoints: readonly string[], key: string) {
    const { loop, network } = world;
    const owner = loop.owner();
    const clock = new NodeClock(loop, 1, 0);
    const engine = new RequestDispatcher(
      {
        clock,
        timers: new NodeTimers(loop, owner, clock, `timer ${key}`),
        entropy: new SeededEntropy(new Prng(1).stream(key)),
        transport: network.cacheTransport(owner),
      },
      { endpoints, pendingCountMax: 100, pendingBytesMax: 1 << 20 },
    );
    let calledMs = 0;
    const next = (): void => {
      this.worstMs = Math.max(this.worstMs, loop.now() - calledMs);
      call();
    };
    const operation: ClientOperation = {
      kind: OperationKind.increment,
      key: new TextEncoder().encode(key),
      value: new Uint8Array(0),
      expiryKind: CacheExpiryKind.none,
      expiryMs: 0,
      condition: CacheSetCondition.none,
      keepTtl: false,
      expectedVersion: 0,
      delta: 1,
      withMeta: false,
      consistency: Consistency.linearizable,
      onReply: ({ number }) => {
        this.replies.push(Number(number));
        next();
      },
      onFailure: (error) => {
        this.errors.push(`${error.code}: ${error.message}`);
        next();
      },
    };
    const call = (): void => {
      calledMs = loop.now();
      engine.submit(operation, TIMEOUT_MS);
    };
    engine.start(call);
  }
}
