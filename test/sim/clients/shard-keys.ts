/** Writes keys to one shard and later reads them at every node, to check that the shard is intact after a move. */
import { expect } from 'vitest';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

const REPLIES_MS_MAX = 20_000;

/** The first `count` keys `k0`, `k1`… that belong to the shard. */
export function keysOf(group: number, shards: number, count: number): string[] {
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    const slot = slotOfKey(Buffer.from(`k${i}`));
    if (Math.floor((slot * shards) / 16384) + 1 === group) keys.push(`k${i}`);
  }
  return keys;
}

export class ShardKeys {
  private readonly values: ReadonlyMap<string, string>;

  constructor(
    private readonly world: PlainWorld,
    keys: readonly string[],
    valueBytes: number,
  ) {
    this.values = new Map(keys.map((key) => [key, key.padEnd(valueBytes, '.')]));
    this.write();
  }

  write(): void {
    const requests = [...this.values].map(([key, value]) => ['SET', key, value]);
    const replies = this.ask(this.addresses[0] ?? '', requests);
    expect(new Set(replies.map((reply) => reply.kind))).toEqual(new Set(['status']));
  }

  /** Checks that every node returns all keys. */
  check(): void {
    const requests = [...this.values.keys()].map((key) => ['GET', key]);
    for (const address of this.addresses) {
      const replies = this.ask(address, requests);
      const missing = [...this.values].filter(([, value], i) => {
        const reply = replies[i];
        return reply?.kind !== 'bulk' || reply.text !== value;
      });
      expect([address, missing.map(([key]) => key)]).toEqual([address, []]);
    }
  }

  private get addresses(): string[] {
    const { machines } = this.world.cluster;
    return machines.flatMap(({ life, settings }) =>
      life === null ? [] : settings.resp.slice(0, 1).map(({ address }) => address),
    );
  }

  private ask(address: string, requests: readonly (readonly string[])[]): RespReply[] {
    const { loop, network } = this.world;
    const parser = new RespReplies();
    const replies: RespReply[] = [];
    const stream = network.connectStream(loop.owner(), address, {
      onData: (bytes) => replies.push(...parser.push(bytes)),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    for (const request of requests) stream.write(encodeRequest(request));
    this.world.until('all is answered', REPLIES_MS_MAX, () =>
      replies.length === requests.length ? null : `${replies.length} of ${requests.length}`,
    );
    stream.destroy();
    return replies;
  }
}
