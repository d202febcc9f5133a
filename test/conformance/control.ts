/**
 * The conformance suite for control calls between an `RpcServer` and a `ControlClient`, simulated or real
 * (control.test.ts).
 */
import { afterEach, describe, expect, it } from 'vitest';
import type {
  ControlClient,
  ControlFailure,
  ControlHandler,
  HelloRequest,
  HelloResponse,
  JoinResponse,
  ManageResponse,
  RpcServer,
} from '../../src/foundation/ports/index.js';
import { onlyControl } from '../support/clients/rpc-handlers.js';
import type { ConformanceWorld } from './world.js';

export interface ControlWorld extends ConformanceWorld {
  readonly server: RpcServer;
  readonly client: ControlClient;
  /** An address with port 0. */
  readonly listen: string;
  /** Closes the client's connections. */
  close(): void;
}

const addresses = {
  grpc: 'a:1',
  peer: 'a:2',
  resp: 'a:3',
  respMoved: 'a:5',
  respSentinel: 'a:6',
  http: 'a:4',
};
const profile = { weight: 250, labels: ['zone=a', 'host=h1'], bootNumber: 2 ** 40, nonce: 'n' };
const instance = { instanceId: 'i-1', addresses, versions: { min: 1, max: 3 }, profile };
const hello: HelloRequest = { from: instance, clusterId: 'alpha' };
const helloReply: HelloResponse = {
  self: instance,
  clusterId: 'beta',
  waiting: [instance, { ...instance, instanceId: 'i-2' }],
};

const planned: ManageResponse = {
  plan: { id: 0, kind: 'migrate', state: 'running', node: 0, note: '', begunMs: 5, endedMs: 0, moves: [] },
  problems: ['node 2 is down'],
};

export function controlSuite(name: string, createWorld: () => ControlWorld): void {
  describe(`${name} as control calls`, () => {
    let world: ControlWorld;
    let close: ((done: () => void) => void) | null = null;

    async function serve(handler: ControlHandler): Promise<string> {
      world = createWorld();
      let bound = '';
      world.server.listen(world.listen, onlyControl(handler), (error, address, closer) => {
        if (error) throw error;
        bound = address;
        close = closer;
      });
      await world.until('listening', () => bound !== '');
      return bound;
    }

    async function call<M extends Parameters<ControlClient['call']>[1]>(
      address: string,
      method: M,
      request: object,
      deadlineMs = 5000,
    ): Promise<{ failure: ControlFailure | null; response: unknown }> {
      let outcome: { failure: ControlFailure | null; response: unknown } | null = null;
      let times = 0;
      world.client.call(address, method, request as never, deadlineMs, (failure, response) => {
        times++;
        outcome = { failure, response };
      });
      expect(outcome).toBe(null);
      await world.until('an outcome', () => outcome !== null);
      expect(times).toBe(1);
      return outcome as unknown as { failure: ControlFailure | null; response: unknown };
    }

    /** A handler that implements one method. It is loosely typed, because each test calls only one method. */
    function replying(response: (method: string, request: unknown) => unknown): ControlHandler {
      return (method, request, reply) => reply(null, response(method, request) as never);
    }

    afterEach(async () => {
      let closed = close === null;
      close?.(() => (closed = true));
      await world.until('closed', () => closed);
      close = null;
      world.close();
    });

    it('carries a request and its answer whole', async () => {
      const seen: unknown[] = [];
      const address = await serve(
        replying((method, request) => {
          seen.push([method, request]);
          return helloReply;
        }),
      );
      const { failure, response } = await call(address, 'hello', hello);
      expect(failure).toBe(null);
      expect(seen).toEqual([['hello', hello]]);
      expect(response).toEqual(helloReply);
    });

    it('carries a plan request, and the plan', async () => {
      const seen: unknown[] = [];
      const address = await serve(
        replying((method, request) => {
          seen.push([method, request]);
          return planned;
        }),
      );
      const request = { action: 'migrate', group: 4, from: 1, to: 2, dryRun: true, forwarded: false };
      const { failure, response } = await call(address, 'manage', request);
      expect(failure).toBe(null);
      expect(seen).toEqual([['manage', request]]);
      expect(response).toEqual(planned);
    });

    it('copies bytes', async () => {
      const state = Uint8Array.of(1, 2, 250);
      const address = await serve(replying(() => ({ clusterId: 'alpha', nodeId: 3, state })));
      const { response } = await call(address, 'join', { from: instance });
      state.fill(0);
      const joined = response as JoinResponse;
      expect([...joined.state]).toEqual([1, 2, 250]);
    });

    it('carries a rejection with its reason and message', async () => {
      const address = await serve((_method, _request, reply) =>
        reply({ code: 'ALREADY_INITIALIZED', message: 'cluster alpha is here' }, null),
      );
      const { failure, response } = await call(address, 'hello', hello);
      expect(failure).toMatchObject({ code: 'ALREADY_INITIALIZED' });
      expect(failure?.message).toContain('cluster alpha is here');
      expect(response).toBe(null);
    });

    it('times out with OUTCOME_UNKNOWN if the node does not respond in time', async () => {
      const address = await serve(() => undefined);
      const { failure } = await call(address, 'status', {}, 300);
      expect(failure).toMatchObject({ code: 'OUTCOME_UNKNOWN', isTimeout: true });
    });

    it('fails with UNAVAILABLE if nothing is listening', async () => {
      const address = await serve(replying(() => helloReply));
      let closed = false;
      close?.(() => (closed = true));
      close = null;
      await world.until('closed', () => closed);
      const { failure } = await call(address, 'hello', hello, 1000);
      expect(failure?.code).toBe('UNAVAILABLE');
      expect(failure?.isTimeout).toBeUndefined();
    });
  });
}
