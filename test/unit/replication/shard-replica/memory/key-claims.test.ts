/**
 * Compares what the leader reserves for each recorded call of each command with what the call really adds, both on the
 * recording's small values and on large ones.
 */
import { afterEach, expect, test } from 'vitest';
import { KeyClaims } from '../../../../../src/replication/shard-replica/memory/key-claims.js';
import type { Amounts } from '../../../../../src/replication/shard-replica/memory/need.js';
import type { MemoryReservation } from '../../../../../src/replication/shard-replica/memory/reservation.js';
import { DATA_COMMAND_LIST } from '../../../../../src/shard/kv/index.js';
import { growthOf } from '../../../../support/growth.js';
import { mayMove } from '../../../../../src/shard/kv/commands/growth.js';
import { DENSE_BYTES } from '../../../../../src/shard/store/index.js';
import { freeAllTables } from '../../../../support/table-memory.js';
import {
  checksMemoryItself,
  EXAMPLES,
  latin1Bytes,
  requestOf,
  type Example,
} from '../../../server/api/resp/recorded-calls.js';
import { KvGateway } from '../../../server/api/resp/kv-gateway.js';
import { callWith } from '../../../../support/loop/commands.js';
import { cmd, encodeEntry, KvDriver } from '../../../shard/kv/kv-driver.js';

const NOW_MS = new KvGateway(1).nowMs;
const LARGE_BYTES = 100_000;
const ELEMENTS = Array.from({ length: 100 }, (_, i) => `${i}`.padEnd(LARGE_BYTES / 100, '.'));
/** For each command that makes a value large, its arguments after the key. All but one fail with WRONGTYPE. */
const ENLARGING: Record<string, string[]> = {
  append: [ELEMENTS.join('')],
  rpush: ELEMENTS,
  sadd: ELEMENTS,
  hset: ELEMENTS,
  zadd: ELEMENTS.flatMap((element) => ['1', element]),
  xadd: ['*', ...ELEMENTS],
};
/** A tree takes a page for a branch when its first leaf splits. The state machine checks that itself. */
const UNPREDICTED_BYTES = 2 * 2048;

afterEach(freeAllTables);

function shardFor(example: Example, size: 'small' | 'large'): KvDriver {
  const shard = new KvDriver({ valueBytesMax: 8 * 1024 * 1024 }, NOW_MS);
  shard.applyEntry(encodeEntry(NOW_MS, example.setup.map(requestOf)));
  if (size === 'small') return shard;
  for (const key of new Set(example.words.slice(1).map(latin1Bytes))) {
    const length = shard.kv.valueLengthOf(example.database, key, 0, key.length);
    if (length === 0 || length >= LARGE_BYTES || example.command.definition?.group === 'hyperloglog')
      continue;
    for (const [name, words] of Object.entries(ENLARGING))
      shard.run(cmd.inDatabase(example.database, callWith(name, [key, ...words.map(latin1Bytes)])));
  }
  return shard;
}

function estimate({ kv }: KvDriver, request: Uint8Array): Amounts {
  const claims = new KeyClaims(kv);
  claims.open({} as MemoryReservation);
  growthOf(request, kv, claims);
  return claims.request;
}

const GROWING = DATA_COMMAND_LIST.filter(({ isWrite, definition }) => isWrite && definition?.growth !== null);

test.each(GROWING.map((command) => [command.name, command] as const))(
  'the estimate of %s is an upper bound, and close to its real growth',
  (_, command) => {
    const problems: string[] = [];
    const examples = EXAMPLES.filter((example) => example.command === command && example.succeeds);
    for (const example of examples) {
      for (const size of ['small', 'large'] as const) {
        const shard = shardFor(example, size);
        const request = requestOf(example);
        const { charge, itemCount, lastVersion } = shard.kv;
        const { bytes, items } = estimate(shard, request);
        const keyCount = growthOf(request).items;
        const real = shard.kv.realGrowthOf(request, 0, request.length, NOW_MS);
        shard.run(request);
        const added = shard.kv.charge - charge;
        const hasWritten = shard.kv.lastVersion !== lastVersion;
        // Nothing in an estimate may be proportional to the size of an existing value.
        const excessMax = 8 * request.length + keyCount * DENSE_BYTES;
        const check = (isOk: boolean, what: string): void => {
          const words = example.words.join(' ').slice(0, 100);
          if (!isOk) problems.push(`${words} (${size}): ${what}: added ${added}, ${JSON.stringify(bytes)}`);
        };
        const unpredicted =
          size === 'large' && example.command.definition?.group !== 'string' ? UNPREDICTED_BYTES : 0;
        check(checksMemoryItself(command) || added <= bytes.max + unpredicted, 'too low');
        check(shard.kv.itemCount - itemCount <= items.max, 'too few items');
        check(!hasWritten || bytes.max - Math.max(0, added) <= excessMax, 'too high');
        check(!hasWritten || bytes.max - bytes.unsure <= Math.max(0, added), 'too sure');
        check(real === null || real.bytes >= added, 'trial too low');
        // A move holds its value twice for a moment.
        check(real === null || mayMove(command) || real.bytes === Math.max(0, added), 'trial too high');
        check(real !== null || checksMemoryItself(command), 'no trial');
        shard.kv.close();
      }
    }
    expect(problems).toEqual([]);
  },
);
