/** The workloads of Redis clients that stay with one node, and reconnect when it is back. */
import assert from 'node:assert/strict';

import { ReplyError, RespClient, type Reply } from '../../../chaos/clients/resp-client.js';
import type { ServerNode } from '../../../chaos/processes/process-cluster.js';
import { compressibleText } from '../../support/compressible.js';
import { Counter, INCREMENT_ALL, Interrupted, keysAcrossShards, type Workload } from './load.js';

const NOT_APPLIED = ['TRYAGAIN', 'CLUSTERDOWN', 'LOADING'];

function accepted(reply: Reply | undefined): Reply | undefined {
  if (!(reply instanceof ReplyError)) return reply;
  const [code = ''] = reply.text.split(' ');
  if (NOT_APPLIED.includes(code)) throw new Interrupted(`Redis: ${code}`, false);
  if (code === 'OUTCOMEUNKNOWN') throw new Interrupted(`Redis: ${code}`, true);
  throw new Error(reply.text);
}

class Connection {
  private client: RespClient | null = null;

  constructor(private readonly node: ServerNode) {}

  /** Sends the commands as a pipeline. */
  async send(commands: readonly (readonly (string | number)[])[]): Promise<Reply[]> {
    this.client ??= await RespClient.connect(this.node.resp).catch(() => {
      throw new Interrupted('Redis: no connection', false);
    });
    return this.client.callAll(commands).catch(() => {
      this.client = null;
      throw new Interrupted('Redis: connection lost', true);
    });
  }
}

function pipeline(connection: Connection, keys: string[]): Workload['round'] {
  const counters = [...keys, ...keys.map((key) => `${key}:again`)].map((key) => new Counter([key]));
  return async () => {
    const replies = connection.send(counters.map((counter) => ['INCR', ...counter.keys]));
    const outcomes = await Promise.allSettled(
      counters.map((counter, i) => counter.advance(async () => [accepted((await replies)[i])])),
    );
    const errors = outcomes.flatMap((outcome) =>
      outcome.status === 'rejected' ? [outcome.reason as Error] : [],
    );
    const worst = errors.find((error) => !(error instanceof Interrupted)) ?? errors[0];
    if (worst !== undefined) throw worst;
  };
}

function transaction(connection: Connection, keys: string[]): Workload['round'] {
  const counter = new Counter(keys);
  return () =>
    counter.advance(async () => {
      const replies = await connection.send([['MULTI'], ...keys.map((key) => ['INCR', key]), ['EXEC']]);
      return replies.map(accepted).at(-1) as Reply[];
    });
}

function script(connection: Connection, keys: string[]): Workload['round'] {
  const counter = new Counter(keys);
  return () =>
    counter.advance(async () => {
      const [reply] = await connection.send([['EVAL', INCREMENT_ALL, keys.length, ...keys]]);
      return accepted(reply) as Reply[];
    });
}

/** Each round has new keys, because a write with an unknown outcome may arrive late. */
function flush(connection: Connection, keys: string[], database: number): Workload['round'] {
  let round = 0;
  return async () => {
    round++;
    const written = keys.map((key) => `${key}:${round}`);
    // A node can always select a database, so no other database is flushed.
    const call = async (...command: string[]): Promise<Reply | undefined> =>
      (await connection.send([['SELECT', database], command])).map(accepted)[1];
    await call('MSET', ...written.flatMap((key) => [key, 'value']));
    await call('FLUSHDB');
    assert.equal(await call('EXISTS', ...written), 0, 'a key survived FLUSHDB');
  };
}

/** These writes are in flight when compression begins. Each round has new keys, as in `flush`. */
function largeStrings(connection: Connection, keys: string[]): Workload['round'] {
  let round = 0;
  return async () => {
    const text = compressibleText(++round, 70_000);
    const key = `${keys[round % keys.length]}:${round}`;
    const call = async (...command: string[]): Promise<Reply | undefined> =>
      accepted((await connection.send([command]))[0]);
    await call('SET', key, text);
    assert.ok((await call('GETDEL', key)) === text, `${key} has changed`);
  };
}

export function redisWorkloads(node: ServerNode): Workload[] {
  return [pipeline, transaction, script, flush, largeStrings].map((create) => ({
    name: `${create.name} at node ${node.number}`,
    round: create(new Connection(node), keysAcrossShards(`${create.name}:${node.number}`), node.number),
  }));
}
