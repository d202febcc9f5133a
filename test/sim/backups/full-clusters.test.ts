/** The backup of a full cluster is restored into a cluster with the same settings, which keeps all of its keys. */
import { expect, test } from 'vitest';

import { BackupWorld } from '../worlds/backup-world.js';

interface Case {
  readonly shards: number;
  /** The number of shards in the new cluster, if it differs. */
  readonly newShards?: number;
  readonly nodes?: number;
  readonly commands: readonly string[];
  readonly write: (key: string, value: string) => string[];
}

const MEMORY = 'config set memory.max 4mb';
const set: Case['write'] = (key, value) => ['SET', key, value];
const setWithTtl: Case['write'] = (key, value) => ['SET', key, value, 'EX', '100000'];
const addToHash: Case['write'] = (key, value) => ['HSET', key.slice(0, -1), key, value];
const grow = "return redis.call('SET', KEYS[1], string.rep('v', ARGV[1]))";

const CASES: Record<string, Case> = {
  'a cache': { shards: 4, commands: [MEMORY, 'config set eviction.policy lfu'], write: set },
  'a cache with TTLs, into more shards': {
    ...{ shards: 2, newShards: 7 },
    commands: [MEMORY, 'config set eviction.policy volatile-lru'],
    write: setWithTtl,
  },
  'a cache of hashes, into one shard': {
    ...{ shards: 3, newShards: 1 },
    commands: [MEMORY, 'config set eviction.policy lru'],
    write: addToHash,
  },
  'a cache that a rule evicts': {
    shards: 4,
    commands: [MEMORY, "rules set 'key:*' --evict lru"],
    write: set,
  },
  'a prefix at its limit': {
    shards: 4,
    commands: ["rules set 'key:*' --max-memory 2mb --evict lru"],
    write: set,
  },
  'a replicated cache with a limit on its keys': {
    ...{ shards: 4, nodes: 3 },
    commands: ['config set memory.maxItems 600', 'config set eviction.policy lru'],
    write: (key) => set(key, 'v'),
  },
  'a cluster that rejects writes': { shards: 4, commands: [MEMORY], write: set },
  'a cluster that scripts have filled beyond its limit': {
    shards: 2,
    commands: [MEMORY],
    write: (key, value) => ['EVAL', grow, '1', key, String(value.length)],
  },
};

test.for(Object.entries(CASES))(
  '%s',
  async ([, { shards, newShards = shards, nodes = 1, commands, write }]) => {
    const source = new BackupWorld(shards, 1, undefined, { nodes });
    const copy = new BackupWorld(newShards, 2, source.store, { nodes });
    for (const world of [source, copy]) {
      for (const command of commands) await world.json(`${command} --yes`);
      world.run(5_000);
    }
    for (let batch = 0; batch < 20; batch++) {
      const ids = Array.from({ length: 50 }, (_, i) => 50 * batch + i);
      source.ask(...ids.map((id) => write(`key:${id}`, 'v'.repeat(1000 + ((id * 7919) % 12_000)))));
    }
    source.run(5_000);
    const { keys } = await source.json<{ keys: number }>('backup create backups');
    expect(keys).toBeLessThan(1000);
    await copy.json('restore backups');
    copy.run(40_000);
    expect(copy.number('DBSIZE')).toBe(keys);
  },
);
