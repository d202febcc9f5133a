/** Import and export of an RDB file, beside Redis loading and saving its own. The time includes the start of the CLI. */
import { rmSync } from 'node:fs';
import path from 'node:path';

import type { Redis } from 'ioredis';

import { fillerOf } from '../load/filler.js';
import type { Case } from './case.js';
import { times } from './data.js';

const KEYS_PER_WRITE = 1000;
const SIZES = { unit: 'keys', sizes: [200_000], callers: [1] };

async function fill(client: Redis, count: number): Promise<void> {
  const value = fillerOf(100);
  for (let first = 0; first < count; first += KEYS_PER_WRITE)
    await client.mset(
      times(Math.min(KEYS_PER_WRITE, count - first), (i) => [`key:${first + i}`, value]).flat(),
    );
}

export const COPY_CASES: readonly Case[] = [
  {
    name: 'import',
    ...SIZES,
    async redis({ redis }, size) {
      await fill(redis, size);
      await redis.save();
      return () => redis.call('DEBUG', 'RELOAD', 'NOSAVE');
    },
    quorate: {
      cli: (clients) => () =>
        clients.cli('import', path.join(clients.directory, 'dump.rdb'), '--merge', '--yes'),
    },
  },
  {
    name: 'export',
    ...SIZES,
    async redis({ redis }, size) {
      await fill(redis, size);
      return () => redis.save();
    },
    quorate: {
      async cli(clients, size) {
        await fill(clients.resp, size);
        const file = path.join(clients.directory, 'export.rdb');
        return () => {
          rmSync(file, { force: true });
          return clients.cli('export', file, '--format', 'rdb', '--for', 'redis', '--rate', 'off');
        };
      },
    },
  },
];
