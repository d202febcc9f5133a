/**
 * One run of the drain workload (test/support/drain-workload.ts) on complete nodes with tiny limits. Redis clients,
 * SDK clients, plain gRPC clients and HTTP clients take elements through all nodes, and many of them stop reading for a
 * while. There are no faults, but a shard may split or change its leader.
 */
import assert from 'node:assert/strict';
import { inspect } from 'node:util';

import {
  EMPTY_BYTES,
  encodeUtf8,
  QuorateError,
  reasonFromNumber,
} from '../../../src/foundation/base/index.js';
import {
  CALL_OPERATION,
  OperationKind,
  PipelineRequestWriter,
  PipelineResponseReader,
} from '../../../src/foundation/cache-codec/index.js';
import { LONG_REPLY_STORED_MS } from '../../../src/shard/kv/sessions/sessions.js';
import type { HttpListeners } from '../../../src/foundation/ports/index.js';
import { DrainWorkload, OUTPUT_BYTES_MAX, type Command } from '../../support/drain-workload.js';
import { FakeCaller } from '../../support/access.js';
import { fakeHttpRequest } from '../../support/clients/fake-http-request.js';
import { sendRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { splitting } from '../slot-migrations/requests.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

/** The size limit of a shard's result, as a multiple of the output limit. */
const REPLY_RATIO = 3;
const TAKES_PER_CLIENT = 40;
/** Longer than a request's timeout, and shorter than the grace period of a client that reads nothing. */
const PAUSE_MS_MAX = 8000;
/** An idle session may keep a fixed share of replies. Here that can fill the shard's limit, until they are dropped. */
const DEADLINE_MS = 2 * LONG_REPLY_STORED_MS;

/** Unlike JSON, this shows the contents of sets and maps. */
const textOf = (reply: unknown): string =>
  inspect(reply, { depth: null, maxArrayLength: null, maxStringLength: 20 });

type HttpHandler = Parameters<HttpListeners['listen']>[1];

/**
 * A cluster in which every limit on replies is a few kilobytes. A Redis client then has only one write that returns data
 * in flight. A larger `outputBytesMax` allows one more for each 128 KiB (see `ASSUMED_VALUE_BYTES`).
 */
export class TinyWorld extends CacheWorld {
  constructor(
    shards: number,
    seed: number,
    outputBytesMax = OUTPUT_BYTES_MAX,
    /** The size limit of a result that is sent in slices. */
    slicedReplyBytesMax = REPLY_RATIO * outputBytesMax,
    nodes = 3,
    readonly httpHandlers = new Map<string, HttpHandler>(),
    /** What to do when the HTTP listener with this address closes its connections. */
    readonly onHttpClosed = new Map<string, () => void>(),
  ) {
    const createNode: CreateSimNode = (ports, settings, onRaft, onKv) => {
      const listen: HttpListeners['listen'] = (address, handle, done) => {
        httpHandlers.set(address, handle);
        ports.http.listen(address, handle, (error, bound, close) =>
          done(error, bound, (closed) => {
            close(closed);
            ports.timers.soon(() => onHttpClosed.get(address)?.());
          }),
        );
      };
      const limits = {
        ...settings.limits,
        outputBytesMax,
        outputSoftBytesMax: outputBytesMax / 4,
        grpcMessageBytesMax: outputBytesMax / 2,
        requestTimeoutMs: 5000,
      };
      return nodeUnderTest(null)(
        { ...ports, http: { ...ports.http, listen } },
        { ...settings, limits },
        onRaft,
        onKv,
        {
          limits: {
            replyBytesMax: REPLY_RATIO * outputBytesMax,
            slicedReplyBytesMax,
            longReplyBytesMax: OUTPUT_BYTES_MAX,
          },
        },
      );
    };
    super({ shards, seed, nodes, createNode });
  }

  /**
   * Sends a pipeline, and starts reading its replies after `pauseMs`. Resolves once all have arrived or the node has
   * closed the connection.
   */
  pipeline(via: Machine, commands: readonly Command[], pauseMs: number): Promise<string[]> {
    const parser = new RespReplies();
    const replies: string[] = [];
    return new Promise((resolve) => {
      const stream = this.network.connectStream(this.loop.owner(), via.settings.resp[0]?.address ?? '', {
        onData: (bytes) => {
          if (replies.push(...parser.push(bytes).map(show)) === commands.length) stream.destroy();
        },
        onDrain: () => undefined,
        onClose: () => resolve(replies),
      });
      stream.pause();
      stream.write(Buffer.concat(commands.map(encodeRequest)));
      void this.sleep(pauseMs).then(() => stream.resume());
    });
  }

  /**
   * Like `pipeline`, on a gRPC stream. Unlike the SDK, this client has no session and doesn't accept parts, so each
   * result is one message that it can't ask for again. Replies are returned as their encoded bytes.
   */
  grpcPipeline(via: Machine, commands: readonly Command[], pauseMs: number): Promise<string[]> {
    const w = new PipelineRequestWriter();
    w.begin({});
    commands.forEach(([command = '', ...args], id) => {
      const body = CALL_OPERATION.encode({ command, args: args.map((arg) => encodeUtf8(arg)) });
      w.ofShard(id, EMPTY_BYTES, OperationKind.call, body);
    });
    const owner = this.loop.owner();
    const replies: string[] = [];
    return new Promise((resolve, reject) => {
      const stream = this.network.cacheTransport(owner).openPipeline(via.settings.grpc, {
        onOpen: () => {
          stream.write(w.finish());
          this.loop.pause(owner);
          void this.sleep(pauseMs).then(() => this.loop.resume(owner));
        },
        onMessage: (message) => {
          for (const r = new PipelineResponseReader().reset(message); r.nextResult();)
            replies.push(
              r.errorReason === 0
                ? Buffer.from(r.bytes.subarray(r.valueStart, r.valueEnd)).toString('latin1')
                : `${reasonFromNumber(r.errorReason)} ${r.error.message}`,
            );
          if (replies.length < commands.length) return;
          stream.close();
          resolve(replies);
        },
        onDrain: () => undefined,
        onEnd: ({ message }) => reject(new Error(`the node ended a gRPC stream: ${message}`)),
      });
    });
  }

  /**
   * Runs a command with `POST /v1/call`, and returns the response's body. Pauses after each piece of a streamed body,
   * and disconnects once it has `lengthMax` characters. With 0, a whole response stays unwritten.
   */
  post(via: Machine, [command, ...args]: Command, pauseMs = 0, lengthMax = Infinity): Promise<string> {
    const handle = this.httpHandlers.get(via.settings.http) ?? assert.fail('no HTTP listener');
    const body = Buffer.from(JSON.stringify({ command, args }));
    return new Promise((resolve) => {
      let streamed = '';
      const request = fakeHttpRequest(
        {
          method: 'POST',
          path: '/v1/call',
          caller: new FakeCaller('127.0.0.1:1'),
          readBody: (_max, done) => done(body),
          openStream: (_type, handler) => {
            const abort = (): void => {
              handler.onClose();
              resolve('aborted');
            };
            return {
              write: (text) => {
                streamed += text;
                void this.sleep(pauseMs).then(() =>
                  streamed.length < lengthMax ? handler.onDrain() : abort(),
                );
                return false;
              },
              end: (onWritten) => {
                if (streamed.length >= lengthMax) return;
                onWritten?.(true);
                resolve(streamed);
              },
              abort,
            };
          },
        },
        { host: 'localhost', 'content-type': 'application/json' },
      );
      handle(request, ({ body, onWritten }) => {
        if (lengthMax === 0) this.onHttpClosed.set(via.settings.http, () => onWritten?.(false));
        else onWritten?.(true);
        resolve(Buffer.from(body).toString());
      });
    });
  }
}

/** The sum of a gauge over all running nodes. */
export function gauge(world: CacheWorld, name: string): number {
  const families = world.cluster.machines.flatMap(({ life }) => life?.metrics.list() ?? []);
  const rows = families.flatMap((family) => (family.name === name ? (family.read?.() ?? []) : []));
  assert.notEqual(rows.length, 0);
  return rows.reduce((sum, { value }) => sum + value, 0);
}

/** Returns all replies and errors as text. Throws an `AssertionError` if an element is lost or duplicated. */
export async function runDrains(seed: number): Promise<string[]> {
  const world = new TinyWorld(1 + (seed % 3), seed);
  const { prng, cluster } = world;
  const workload = new DrainWorkload(prng, '');
  const pauseMs = (): number => prng.pick([0, 50, prng.below(PAUSE_MS_MAX)]);
  const takes = <T>(take: () => T): T[] => Array.from({ length: TAKES_PER_CLIENT }, take);
  const oversized = workload.oversizedTake(REPLY_RATIO * OUTPUT_BYTES_MAX);
  sendRedis(world, world.leaderOf(1), workload.setUp)();

  const redisClient = async (
    via: Machine,
    commands: readonly Command[],
    readsAfterMs = pauseMs(),
  ): Promise<string[]> => {
    const replies = await world.pipeline(via, commands, readsAfterMs);
    assert.equal(
      replies.length,
      commands.length,
      'the node closed the connection of a client that was reading',
    );
    return replies;
  };
  const sdkClient = async (): Promise<string[]> => {
    const client = await world.connect({ deadline: DEADLINE_MS });
    const calls = takes(() => workload.singleTake()).map(([name = '', ...args]) =>
      client.call(name, ...args).then(textOf, (error: unknown) => {
        if (!(error instanceof QuorateError)) throw error;
        return `${error.code} ${error.message}`;
      }),
    );
    await world.sleep(prng.below(5));
    world.loop.pause(world.ownerOf(client));
    await world.sleep(pauseMs());
    world.loop.resume(world.ownerOf(client));
    return Promise.all(calls);
  };
  const httpClient = (via: Machine): Promise<string[]> =>
    Promise.all(takes(() => world.post(via, workload.singleTake())));

  if (prng.chance(1 / 3)) world.beginSlotMigration(splitting(1, 0));
  const replies = await world.play(async () => {
    const clients = [
      redisClient(prng.pick(cluster.machines), oversized),
      ...cluster.machines.map((via) => redisClient(via, takes(() => workload.take()).flat())),
      sdkClient(),
      world.grpcPipeline(
        prng.pick(cluster.machines),
        takes(() => workload.singleTake()),
        pauseMs(),
      ),
      httpClient(prng.pick(cluster.machines)),
    ];
    const taken = (await Promise.all(clients)).flat();
    const reader = await world.connect({ deadline: DEADLINE_MS });
    // Writes need the SDK's long deadline. Reads are much cheaper in one pipeline.
    const isWrite = ([name]: Command): boolean => name === 'SPOP' || name === 'XREADGROUP';
    const reads = workload.leftovers.filter((command) => !isWrite(command));
    for (const reply of await redisClient(prng.pick(cluster.machines), reads, 0)) workload.onReply(reply);
    for (const [name = '', ...args] of workload.leftovers.filter(isWrite))
      workload.onReply(textOf(await reader.call(name, ...args)));
    return taken;
  });
  for (const reply of replies) workload.onReply(reply);
  workload.check();
  return replies;
}
