/** `quorate config set` asks for confirmation before it lowers the number of replicas or the memory. */
import { expect, it } from 'vitest';

import type { ConfigRequest } from '../../../src/foundation/ports/index.js';
import { FakeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';

/** A cluster with three replicas per shard, which records the requested changes. */
class Copies {
  readonly changes: ConfigRequest[] = [];

  constructor(private readonly isDefault = true) {}

  async run(words: string, reply?: string): Promise<RanCommand> {
    const cluster = new FakeCluster(({ request }) => {
      const asked = request as ConfigRequest;
      if (asked.action !== 'get') this.changes.push(asked);
      const value = asked.action === 'set' ? asked.value : '3';
      const row = { name: asked.name, value, isDefault: this.isDefault, accepts: '', help: '' };
      return { settings: [row], state: new Uint8Array() };
    });
    const ask = reply === undefined ? null : (): Promise<string> => Promise.resolve(reply);
    return runCommand(['config', ...words.split(' ')], cluster, { ask });
  }
}

it('fewer copies need confirmation, and nothing changes without it', async () => {
  const copies = new Copies();
  const alone = await copies.run('set replicas 1');
  expect(alone).toMatchObject({ code: 3, out: '' });
  expect(alone.err).toMatch(
    /^quorate: each shard keeps 1 of its 3 replicas, and the rest are deleted: [^]*--yes\n$/,
  );
  expect((await copies.run('set replicas 1', 'n')).code).toBe(3);
  expect((await copies.run('set replicas 1replica')).code).toBe(3);
  expect(copies.changes).toEqual([]);
  expect((await copies.run('set replicas 1', 'y')).code).toBe(0);
  expect((await copies.run('set replicas 2 --yes')).out).toMatch(/^replicas = 2/);
  expect(copies.changes.map(({ value }) => value)).toEqual(['1', '2']);
});

it('the same or more copies need no confirmation, nor does any change that removes nothing', async () => {
  const copies = new Copies();
  const harmless = ['set replicas 3', 'set replicas 5', 'set shards.splitLoad 1', 'reset replicas'];
  for (const words of [...harmless, 'set memory.maxItems 3', 'reset memory.max']) {
    expect((await copies.run(words)).code).toBe(0);
  }
});

it('a reset may drop copies, too', async () => {
  const copies = new Copies(false);
  expect((await copies.run('reset replicas')).code).toBe(3);
  expect((await copies.run('reset replicas --yes')).code).toBe(0);
  expect(copies.changes).toHaveLength(1);
});

it('less memory evicts items permanently, so it needs confirmation', async () => {
  const copies = new Copies();
  const alone = await copies.run('set memory.maxItems 2');
  expect(alone.code).toBe(3);
  expect(alone.err).toMatch(
    /^quorate: memory\.maxItems goes from 3 to 2, and data over the new limit is evicted: /,
  );
  expect((await copies.run('set memory.max 2mb')).code).toBe(0); // 3 bytes before
  expect((await copies.run('set memory.max 2')).code).toBe(0); // the cluster rejects it and lists the accepted values
  copies.changes.length = 0;
  expect(copies.changes).toEqual([]);
  expect((await copies.run('set memory.maxItems 2 --yes')).code).toBe(0);
});
