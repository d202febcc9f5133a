/** Every data command, and FCALL, leaves the replicas of real nodes equal, also when they replay their logs later. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { DATA_COMMAND_LIST } from '../../../src/shard/kv/index.js';
import {
  drawFill,
  generatorsOf,
  KEY_PREFIX,
  TYPE_NAMES,
  withShortTimeout,
  type Words,
} from '../../support/collection-commands.js';
import { EXAMPLES, GARBAGE } from '../../unit/server/api/resp/recorded-calls.js';
import { whatIsMissing } from '../checks/converge.js';
import { ShardVerification } from '../checks/verify-shards.js';
import { sendForReplies, show } from '../clients/resp-call.js';
import { PlainWorld } from '../worlds/plain-world.js';

const LIBRARY = `#!lua name=every
  local function call(keys, args) return redis.call(unpack(args)) end
  redis.register_function('write', call)
  redis.register_function{function_name = 'read', callback = call, flags = {'no-writes'}}
  redis.register_function('restore', function(k) return redis.call('RESTORE', k[2], 0, redis.call('DUMP', k[1])) end)`;

function start() {
  const world = new PlainWorld(2, 1);
  const { cluster } = world;
  world.set('shards.autoPlace', 'off');
  const send = (commands: readonly Words[]) => sendForReplies(world, world.machineOf(1), commands)();
  send([['FUNCTION', 'LOAD', LIBRARY]]);
  const compare = (): void => {
    const verification = new ShardVerification(cluster);
    world.until('verified', 30_000, () => verification.missing());
    expect(cluster.failure).toBeNull();
  };
  const restartAndCompare = (): void => {
    const machine = world.machineOf(3);
    compare();
    cluster.crash(machine, 'power');
    cluster.start(machine);
    world.until('converged', 30_000, () => whatIsMissing(cluster));
    compare();
  };
  return { send, compare, restartAndCompare };
}

test('every command succeeds, and the replicas stay equal', () => {
  const { send, compare, restartAndCompare } = start();
  const prng = new Prng(1);
  const served = DATA_COMMAND_LIST.filter(({ definition }) => definition?.isInternal !== true);
  const missing = new Set(served.map(({ name }) => name));
  for (const type of TYPE_NAMES) {
    send(drawFill(prng, type));
    for (let round = 0; round < 3; round++) {
      const calls = [...generatorsOf(type)].map(([name, draw]) => ({ name, words: draw(prng) }));
      const replies = send(calls.map(({ words }) => words));
      for (const [i, { name }] of calls.entries()) if (replies[i]?.kind !== 'error') missing.delete(name);
      send(calls.map(({ words }) => ['FCALL', 'write', '1', KEY_PREFIX, ...words]));
      compare();
    }
  }
  // The simulator's client sends only text, and a payload is binary.
  send([['SET', 'from', 'v']]);
  if (send([['FCALL', 'restore', '2', 'from', 'to']])[0]?.kind !== 'error') missing.delete('restore');
  restartAndCompare();
  for (const example of EXAMPLES.toSorted((a, b) => a.setup.length - b.setup.length)) {
    const { command, succeeds, setup } = example;
    if (!succeeds || !missing.has(command.name)) continue;
    const replies = send([['FLUSHALL'], ...[...setup, example].map(({ words }) => withShortTimeout(words))]);
    if (replies.at(-1)?.kind !== 'error') missing.delete(command.name);
    if (command.isWrite) compare();
  }
  restartAndCompare();
  expect([...missing]).toEqual([]);
});

test('commands on functions survive hostile arguments', () => {
  const { send, restartAndCompare } = start();
  for (const line of [
    'FCALL write 2 a b INCREX a BYINT 2 PX 100',
    'FCALL write 1 h HSETEX h PX 100 FIELDS 1 f v',
    'FCALL_RO read 1 a GET a',
    'FUNCTION LIST LIBRARYNAME every WITHCODE',
    'FUNCTION LOAD REPLACE code',
    'FUNCTION RESTORE payload APPEND',
    'FUNCTION DELETE name',
    'FUNCTION FLUSH SYNC',
  ]) {
    const words = line.split(' ');
    const calls = [...words.keys()]
      .slice(1)
      .flatMap((at) => [
        words.slice(0, at),
        ...[...GARBAGE, 'x'.repeat(70_000)].map((word) => words.with(at, word)),
      ]);
    if (line.startsWith('FCALL')) expect(send([words])[0]?.kind).not.toBe('error');
    for (const [i, reply] of send(calls).entries())
      expect(show(reply), calls[i]?.join(' ').slice(0, 80)).not.toMatch(/internal|malformed|OUTCOMEUNKNOWN/);
  }
  restartAndCompare();
});
