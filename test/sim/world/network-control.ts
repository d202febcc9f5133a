/**
 * A simulated gRPC listener. Control calls are deep-copied, delayed and sometimes lost. Cache calls are in
 * network-cache.ts. A lost request or response, or a server that never replies, gives `OUTCOME_UNKNOWN` at the
 * deadline. An address without a listener gives `UNAVAILABLE` immediately.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type {
  ControlClient,
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  NodeCallServer,
  RpcHandlers,
  RpcServer,
} from '../../../src/foundation/ports/index.js';
import { rejectUninitialized } from '../../../src/server/api/index.js';
import { WORLD, type Owner } from './loop.js';
import { listenForCache } from './network-cache.js';
import type { SimStreamWorld } from './network-streams.js';
import { addressInUse, type SimListener, type SimWire } from './network-wire.js';
import { FakeCaller, withoutLogins } from '../../support/access.js';

export class ControlListener implements SimListener {
  readonly kind = 'control';
  constructor(
    readonly owner: Owner,
    readonly handlers: RpcHandlers,
  ) {}

  /** Each call has a connection of its own. */
  controlFor(authorization: string): ControlHandler {
    return (method, request, reply, timeoutMs) => {
      const caller = new FakeCaller('sim:1');
      this.handlers.logIn(caller, authorization, ({ control }) => {
        control(method, request, reply, timeoutMs);
        caller.close();
      });
    };
  }
}

export class SimControl implements RpcServer, ControlClient {
  /** The header with which this client logs in. */
  authorization = '';

  constructor(
    private readonly wire: SimWire,
    private readonly prng: Prng,
    private readonly owner: Owner,
    private readonly streams: SimStreamWorld,
  ) {}

  listen(
    address: string,
    handlers: RpcHandlers,
    done: (error: Error | null, bound: string, close: (done: () => void) => void) => void,
  ): void {
    const { loop } = this.wire;
    const bound = this.wire.bind(address, new ControlListener(this.owner, handlers));
    loop.schedule(this.owner, 0, () => {
      if (bound === null) {
        done(addressInUse(address), '', (closed) => closed());
        return;
      }
      listenForCache(this.streams, this.owner, bound, handlers, (closeCache) => {
        done(null, bound, (closed) => {
          this.wire.release(bound);
          closeCache(closed);
        });
      });
    });
  }

  /** Serves calls from other nodes, at the same address as the peer links. */
  readonly nodeCalls: NodeCallServer = {
    listen: (address, control, done) => {
      const handlers = withoutLogins(control, rejectUninitialized(), false);
      const bound = this.wire.bind(nodeCallAddress(address), new ControlListener(this.owner, handlers));
      const close = (closed: () => void): void => {
        if (bound !== null) this.wire.release(bound);
        closed();
      };
      const error = bound === null ? addressInUse(address) : null;
      this.wire.loop.schedule(this.owner, 0, () => done(error, address, close));
    },
  };

  call<M extends ControlMethod>(
    address: string,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
    done: (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null) => void,
  ): void {
    const { loop, counters } = this.wire;
    const body = deepCopy(request);
    const untilMs = loop.now() + deadlineMs;
    let replied = false;
    counters.controlCalls++;
    const finish = (failure: ControlFailure | null, response: ControlMethods[M]['response'] | null): void => {
      if (replied) return;
      replied = true;
      loop.note(`control ${this.owner} ${method} ${failure === null ? 'ok' : failure.code}`);
      done(failure, response);
    };
    const lost = this.draw(address);
    const message = `${address}: no answer in time`;
    const silence: ControlFailure = { code: 'OUTCOME_UNKNOWN', message, isTimeout: true };
    loop.schedule(this.owner, deadlineMs, () => finish(silence, null));
    if (lost) return;
    loop.schedule(WORLD, this.delay(), () => {
      const listener = this.listenerAt(address);
      if (listener === null || loop.isDead(listener.owner)) {
        loop.schedule(this.owner, this.delay(), () => finish(unavailable(`${address}: refused`), null));
        return;
      }
      const serve = (): void => {
        loop.note(`control ${this.owner}>${listener.owner} ${method}`);
        const reply: typeof done = (failure, response) => {
          const copy = deepCopy(response);
          if (this.draw(address)) return;
          loop.schedule(this.owner, this.delay(), () => finish(failure, copy));
        };
        listener.controlFor(this.authorization)(method, body, reply, untilMs - loop.now());
      };
      if (method === 'order') this.wire.repeats?.push(this.repeatOf(address, method, body));
      if (loop.isPaused(listener.owner)) loop.hold(listener.owner, serve);
      else serve();
    });
  }

  /** No caller waits for the repeated call's response. */
  private repeatOf<M extends ControlMethod>(
    address: string,
    method: M,
    body: ControlMethods[M]['request'],
  ): () => void {
    return () => {
      const listener = this.listenerAt(address);
      if (listener === null || this.wire.loop.isDead(listener.owner)) return;
      listener.controlFor(this.authorization)(method, deepCopy(body), () => undefined);
    };
  }

  private listenerAt(address: string): ControlListener | null {
    const found = [address, nodeCallAddress(address)].map((name) => this.wire.listenerAt(name));
    return found.find((listener) => listener instanceof ControlListener) ?? null;
  }

  /** Whether this direction of a call is lost. */
  private draw(address: string): boolean {
    const there = this.listenerAt(address);
    const cut =
      there !== null &&
      !(this.wire.reaches(this.owner, there.owner) && this.wire.reaches(there.owner, this.owner));
    const lost = this.prng.chance(this.wire.options.controlLossChance) || cut;
    if (lost) this.wire.counters.controlLost++;
    return lost;
  }

  private delay(): number {
    return this.wire.drawDelay(this.prng);
  }
}

/** Like `structuredClone`, but several times as fast for plain objects and arrays. */
function deepCopy<T>(value: T): T {
  if (value === null || (typeof value !== 'object' && typeof value !== 'function')) return value;
  if (Array.isArray(value)) return value.map(deepCopy) as T;
  if (Object.getPrototypeOf(value) !== Object.prototype) return structuredClone(value);
  const copy = { ...value };
  for (const key in copy) {
    const field = copy[key];
    if (typeof field === 'object' || typeof field === 'function') copy[key] = deepCopy(field);
  }
  return copy;
}

function nodeCallAddress(address: string): string {
  return `calls ${address}`;
}

function unavailable(message: string): ControlFailure {
  return { code: 'UNAVAILABLE', message };
}
