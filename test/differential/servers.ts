/** Starts an empty Redis server and an empty Quorate node side by side, and finds the commands that both support. */
import { spawn, spawnSync } from 'node:child_process';
import * as fc from 'fast-check';

import { freePorts } from '../../chaos/processes/own-ports.js';
import { RespClient } from '../../chaos/clients/resp-client.js';
import { createNodes, Running, untilReady, type Sandbox } from '../../chaos/processes/process-cluster.js';
import { generatorsOf, TYPE_NAMES } from '../support/collection-commands.js';
import { AllowedDifferences } from './allowed-differences.js';
import { collectionStreamsOf } from './collection-streams.js';
import { Comparison } from './comparison.js';
import type { Command } from './raw-client.js';
import { readSyntax } from './redis-syntax.js';
import { streamsOf, type Stream } from './streams.js';

/** The Redis that Quorate is compared with. */
export const PROGRAM = process.env['QUORATE_TEST_REDIS'] ?? 'redis-server';
export const NO_REDIS =
  "Redis 8.8 is not installed (set QUORATE_TEST_REDIS to the path of conda-forge's redis-server)";

export function hasRedis(): boolean {
  return spawnSync(PROGRAM, ['--version'], { encoding: 'utf8' }).stdout?.includes('v=8.8.') ?? false;
}

/** Starts an empty Redis server, and returns its port. */
export async function startRedis(sandbox: Sandbox): Promise<number> {
  const [port = 0] = await freePorts(1);
  const words = ['--port', `${port}`, '--bind', '127.0.0.1', '--save', '', '--dir', sandbox.directory];
  // Blocking commands time out only on a server tick.
  words.push('--hz', '500');
  // Lua in Redis compares strings according to the locale.
  const redis = new Running(spawn(PROGRAM, words, { env: { ...process.env, LC_ALL: 'C' } }));
  sandbox.alsoKill(redis.pid);
  await redis.untilPrinted('Ready to accept connections');
  return port;
}

export interface Servers {
  readonly comparison: Comparison;
  readonly ports: { readonly redis: number; readonly quorate: number };
  /** The commands that are compared. */
  readonly names: readonly string[];
  /** Returns random streams that omit the named commands. */
  streamsWithout(names: ReadonlySet<string>): fc.Arbitrary<Stream>;
}

/**
 * `only` is a comma-separated list of command names. If it is empty, all commands that both servers support are
 * compared. With `autoPlace`, one DBSIZE in a script moves all keys into one shard, so later commands don't cross shards.
 * With `compressesAll`, even the shortest strings are stored compressed.
 */
export async function startServers(
  sandbox: Sandbox,
  shards: number,
  { only = '', autoPlace = false, storage = 'disk', compressesAll = false } = {},
): Promise<Servers> {
  const port = await startRedis(sandbox);
  const [node] = await createNodes(sandbox, 1, [
    '--single',
    '--shards',
    String(shards),
    ...(compressesAll ? ['--internal-compressed-bytes-min', '1'] : []),
    ...(storage === 'disk' ? ['--log-sync', 'false'] : ['--storage', storage]),
  ]);
  if (node === undefined) throw new Error('no node was created');
  node.start();
  await untilReady(node, 'the node serves');
  if (shards > 1 && !autoPlace) {
    const { code, err } = await sandbox.run(
      'config',
      'set',
      'shards.autoPlace',
      'off',
      '--endpoint',
      node.grpc,
    );
    if (code !== 0) throw new Error(err);
  }

  const syntax = await ask(`127.0.0.1:${port}`, readSyntax);
  const served = await ask(
    node.resp,
    async (client) => new Set((await client.call('COMMAND', 'LIST')) as string[]),
  );
  const allowed = new AllowedDifferences(shards);
  const names = [...syntax.keys()].filter(
    (name) =>
      served.has(name.split('|')[0] ?? '') &&
      allowed.isCompared(name) &&
      (only === '' || only.split(',').includes(name)),
  );
  return {
    comparison: new Comparison(port, node.ports.resp, allowed),
    ports: { redis: port, quorate: node.ports.resp },
    names,
    streamsWithout: (without) => {
      const kept = names.filter((name) => !without.has(name.split('|')[0] ?? ''));
      const onCollections = new Set(TYPE_NAMES.flatMap((type) => [...generatorsOf(type).keys()]));
      // In a mix of all commands, string and key commands would rarely interact.
      const mixes = [kept.filter((name) => !onCollections.has(name)), kept]
        .filter((mix) => mix.length > 0)
        .map((mix) => ({
          weight: mix === kept ? 2 : 5,
          arbitrary: streamsOf(new Map(mix.map((name) => [name, syntax.get(name) as fc.Arbitrary<Command>]))),
        }));
      return fc.oneof(
        ...mixes,
        ...collectionStreamsOf(new Set(kept), shards).map((arbitrary) => ({ weight: 1, arbitrary })),
      );
    },
  };
}

export async function ask<T>(address: string, question: (client: RespClient) => Promise<T>): Promise<T> {
  const client = await RespClient.connect(address);
  try {
    return await question(client);
  } finally {
    client.close();
  }
}
