/** Compressible strings, which every build must read as they were written, and only the new cluster version compresses. */
import assert from 'node:assert/strict';
import { Redis } from 'ioredis';

import type { ServerNode } from '../../../chaos/processes/process-cluster.js';
import type { CacheClient } from '../../../src/roots/sdk.js';
import { compressibleText, formOf } from '../../support/compressible.js';

const LENGTHS = [2000, 200_000, 3_000_000];

export class LargeStrings {
  private readonly written = new Map<string, { readonly length: number; readonly form: string }>();

  constructor(
    private readonly nodes: readonly ServerNode[],
    private readonly sdks: readonly CacheClient[],
  ) {}

  /** Writes new strings through each node and SDK. They must be stored in this form from now on. */
  async write(step: string, form: 'plain' | 'compressed'): Promise<void> {
    const writeWith = async (name: string, set: (key: string, text: string) => Promise<unknown>) => {
      for (const length of LENGTHS) {
        const key = `large:${step}:${name}:${length}`;
        await set(key, compressibleText(length, length));
        this.written.set(key, { length, form });
      }
    };
    for (const node of this.nodes)
      await withRedis(node, (redis) => writeWith(`node${node.number}`, (key, text) => redis.set(key, text)));
    for (const [i, sdk] of this.sdks.entries()) await writeWith(`sdk${i}`, (key, text) => sdk.set(key, text));
  }

  /** Reads all strings through each node and SDK. */
  async check(): Promise<void> {
    for (const [key, { length, form }] of this.written) {
      const text = compressibleText(length, length);
      for (const node of this.nodes)
        await withRedis(node, async (redis) => {
          assert.ok((await redis.get(key)) === text, `node ${node.number} read ${key} wrongly`);
          assert.equal(await formOf(redis, key), form, `the form of ${key}`);
        });
      for (const sdk of this.sdks)
        assert.ok(Buffer.from((await sdk.get(key)) ?? []).toString() === text, `an SDK read ${key} wrongly`);
    }
  }
}

async function withRedis(node: ServerNode, use: (redis: Redis) => Promise<void>): Promise<void> {
  const redis = new Redis(`redis://${node.resp}`);
  await use(redis).finally(() => redis.disconnect());
}
