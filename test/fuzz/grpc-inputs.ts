/** Inputs for the gRPC port, based on calls from the SDK, a generic gRPC client and the CLI. */
import { connect, type CacheClient } from '../../src/roots/sdk.js';
import { GrpcClient, reflectedServices } from '../support/clients/grpc-client.js';
import type { FuzzedCluster } from './cluster.js';
import { callsIn, drawCalls } from './grpc-calls.js';
import type { InputSource } from './input.js';
import { basicLogin } from './logins.js';
import { RECORDER_HOST } from './recorder.js';

const METHODS = [
  'Set',
  'Get',
  'Increment',
  'Touch',
  'Persist',
  'CompareAndSet',
  'CompareAndDelete',
  'Delete',
  'Call',
  'BatchGet',
  'BatchWrite',
  'GetShardMap',
  'OpenSession',
];

export async function recordGrpc(cluster: FuzzedCluster): Promise<InputSource> {
  const port = cluster.target.ports.grpc;
  const address = `${RECORDER_HOST}:${port}`;
  const token = (await cluster.command('token', 'create', 'application', 'fuzz', '--ttl', '720h')).trim();
  const cache = await connect({ endpoints: [address], token, deadline: '60s' });
  await playKeys(cache);
  await playShards(cache);
  await playWatches(cache);
  await cache.close();
  for (const user of ['unrestricted', 'restricted'] as const)
    await playPlainClient(new GrpcClient(address, basicLogin(user)));
  await reflectedServices(address);
  await cluster.command('user', 'add', 'sample', '--role', 'reader', '--new-password-file', 'password');
  const all = await callsIn(cluster.recorder.take(port));
  // A mutated call about one of the fuzzer's own users could remove that user.
  const methods = all.map((calls) =>
    calls.filter(
      ({ messages }) => !/unrestricted|application/.test(Buffer.concat(messages).toString('latin1')),
    ),
  );
  return { recorded: `calls of ${methods.length} methods`, draw: (prng) => drawCalls(prng, methods, port) };
}

async function playKeys(cache: CacheClient): Promise<void> {
  const { version } = await cache.set('a', 1, { ttl: '1m' });
  await Promise.all([
    cache.compareAndSet('a', version, '2'),
    cache.increment('n'),
    cache.touch('a', '2m'),
    cache.persist('a'),
    cache.call('BITOP', 'NOT', '{a}bits', 'a'),
    cache.getMany(['a', 'b', 'c']),
    cache.compareAndDelete('a', version),
    cache.delete('a'),
  ]);
}

/** Transactions and scans. `clear` is omitted, because it is meant to affect other clients. */
async function playShards(cache: CacheClient): Promise<void> {
  // With several tags, some of the requests go to the node that is being recorded.
  for (const tag of ['{a}', '{b}', '{c}', '{d}']) {
    await cache.transaction(async (transaction) => {
      await transaction.get(`${tag}read`);
      transaction.set(`${tag}written`, '1', { ttl: '1m' });
      transaction.delete(`${tag}deleted`);
    });
    await cache.increment(`${tag}count`, 1, { ttl: '1m' });
  }
  await cache.deletePrefix('{a}');
}

/** Watches prefixes and keys from each kind of start position, with probes of all shards and of a subset. */
async function playWatches(cache: CacheClient): Promise<void> {
  const first = cache.watch({ prefix: ['a', '{b}'], key: 'n', as: 'bytes', from: 'oldest' });
  await first.ready();
  const resumed = cache.watch({ prefix: '', from: first.position });
  await Promise.all([resumed.ready(), cache.watch({ key: ['a', 'b'] }).ready()]);
  const rows = cache.namespace('rows', { near: true, maxStale: 30 });
  await rows.set(1, 'row', { tags: ['t'] });
  await rows.get(1);
  await resumed.ready();
}

async function playPlainClient(client: GrpcClient): Promise<void> {
  const key = Buffer.from('key');
  const set = { value: Buffer.from('1'), expiry: { ttlMs: 1000 } };
  // Each method ignores the fields that it doesn't have.
  const request = {
    ...set,
    header: { deadlineMs: 5000 },
    key,
    keys: [key, key],
    withMeta: true,
    expectedVersion: 1,
    delta: 1,
    command: 'SETRANGE',
    args: [key, Buffer.from('1'), key],
    operations: [{ id: 1, key, set }],
  };
  for (const method of METHODS) await client.call(method, request);
  await client.admin('GetCluster', {});
  await client.admin('Config', {});
  await client.health('');
  client.close();
}
