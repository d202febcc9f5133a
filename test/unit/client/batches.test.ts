/** Multi-key calls: admission as a whole, pacing by the nodes' responses, per-item deadlines, and error reporting. */
import { inspect } from 'node:util';
import { describe, expect, it } from 'vitest';
import { encodeUtf8, SLOT_COUNT, slotOfKey } from '../../../src/foundation/base/index.js';
import { BatchCall } from '../../../src/client/calls/batch-call.js';
import { RouteTable } from '../../../src/client/connections/routing.js';
import { deleteCall, transactionCall } from '../../../src/client/keys/operations.js';
import { BatchError, type CacheClient, type ConnectOptions } from '../../../src/client/index.js';
import { ClientWorld, outcomeOf } from './client-world.js';

async function oneShard(
  options: Partial<ConnectOptions> = {},
): Promise<{ world: ClientWorld; client: CacheClient }> {
  const world = new ClientWorld();
  world.cluster.map = world.cluster.mapOf(1, 1, [1]);
  return { world, client: await world.client(options) };
}

function entries(count: number): [string, string][] {
  return Array.from({ length: count }, (_, i) => [`key:${i}`, String(i)]);
}

describe('a multi-key call', () => {
  it('is accepted whole even above the pending call limit, and leaves capacity for single calls', async () => {
    const { world, client } = await oneShard({ sessions: true });
    const many = outcomeOf(client.setMany(entries(140_000)));
    const single = outcomeOf(client.set('single', 'v'));
    await world.run(2000);
    expect([many.state, single.state]).toEqual(['ok', 'ok']);
    expect(world.cluster.applied).toHaveLength(140_001);
    expect(client.pendingCount).toBe(0);
    const after = outcomeOf(client.set('after', 'v'));
    await world.run(20);
    expect(after.state).toBe('ok');
  });

  it("is sent in several messages, in order, so that the node needn't wait for all of it", async () => {
    const { world, client } = await oneShard();
    const keys = entries(300).map(([key]) => key);
    const many = outcomeOf(client.deleteMany(keys));
    await world.run(100);
    const node = world.cluster.node(1);
    const sizes = [...Map.groupBy(node.seen, ({ message }) => message).values()].map(({ length }) => length);
    expect([many.state, sizes, node.keysSeen()]).toEqual(['ok', [128, 128, 44], keys]);
  });

  it('reads 128 keys with one get, and then each key that the node has left unread with its own', async () => {
    const { world, client } = await oneShard();
    const written = entries(300);
    void client.setMany(written);
    await world.run(100);
    const node = world.cluster.node(1);
    node.seen.length = 0;
    node.holds = true;
    const many = outcomeOf(client.getMany(written.map(([key]) => key)));
    await world.run(20);
    expect([node.keysSeen(), client.pendingCount]).toEqual([['key:0', 'key:128', 'key:256'], 300]);
    node.release();
    await world.run(20);
    expect([many.value, node.seen.length, client.pendingCount]).toEqual([
      written.map(([, value]) => Number(value)),
      300,
      0,
    ]);
  });

  it('drops the gets of unread keys when it is aborted', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).ignores = ({ key }) => key !== 'a';
    const controller = new AbortController();
    const many = outcomeOf(client.getMany(['a', 'b', 'c'], { signal: controller.signal }));
    await world.run(20);
    expect(client.pendingCount).toBe(2);
    controller.abort('stop');
    await world.run(1);
    expect([many.error, client.pendingCount]).toEqual(['stop', 0]);
  });

  it('fails all keys of a get that has no response', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).ignores = () => true;
    const many = outcomeOf(client.getMany(['a', 'b', 'c'], { deadline: 100 }));
    await world.run(200);
    expect((many.error as BatchError).results).toMatchObject(
      Array(3).fill({ error: { code: 'DEADLINE_EXCEEDED' } }),
    );
    expect(client.pendingCount).toBe(0);
  });

  it('takes effect before later calls on its keys', async () => {
    const { world, client } = await oneShard();
    const many = outcomeOf(client.setMany(entries(20_000)));
    const later = outcomeOf(client.set('key:19999', 'later'));
    await world.run(500);
    expect([many.state, later.state]).toEqual(['ok', 'ok']);
    expect(world.cluster.store.get('key:19999')?.value).toBe('later');
  });

  it('also takes effect before a later multi-key call, and keeps the order of a duplicate key', async () => {
    const { world, client } = await oneShard();
    const first = outcomeOf(client.setMany([...entries(20_000), ['key:19998', 'again']]));
    const second = outcomeOf(client.setMany([['key:19999', 'later']]));
    const read = outcomeOf(client.get('key:19998', { as: 'string' }));
    await world.run(500);
    expect([first.state, second.state, read.value]).toEqual(['ok', 'ok', 'again']);
    expect(world.cluster.store.get('key:19999')?.value).toBe('later');
  });

  it('submits the waiting items for each key of a later transaction, and all items before a clear', () => {
    const keys = entries(20_000).map(([key]) => key);
    const submitted = new Set<string>();
    const ignore = (): void => undefined;
    const call = new BatchCall(
      { keys, callOf: (index) => deleteCall(keys[index] as string) },
      { timeoutMs: 1000, isForAll: false, repliedAt: 0 },
      {
        ...{ clock: { monoMs: () => 0, wallMs: () => 0 }, timers: { after: () => ignore, soon: ignore } },
        ...{
          routes: new RouteTable(),
          onProgress: ignore,
          adopt: () => undefined,
          groupOf: () => -1,
          onDrained: ignore,
          resolve: ignore,
          reject: ignore,
        },
        submit: ({ key }) => void submitted.add(new TextDecoder().decode(key)),
      },
    );
    call.begin();
    call.submitBefore(transactionCall([], [deleteCall('key:19000'), deleteCall('key:19001')]));
    expect(['key:19000', 'key:19001', 'key:19002'].map((key) => submitted.has(key))).toEqual([
      true,
      true,
      false,
    ]);
    call.submitAll();
    expect(submitted.size).toBe(keys.length);
  });

  it('fails only the items that are invalid, and writes objects as they were at call time', async () => {
    const { world, client } = await oneShard();
    const wrong = outcomeOf(client.setMany([[7 as never, 'v'], ...entries(20_000), ['last', new WeakMap()]]));
    await world.run(500);
    expect([wrong.code, world.cluster.applied.length]).toEqual(['INVALID_ARGUMENT', 20_000]);
    expect((wrong.error as BatchError).results.filter(({ ok }) => !ok)).toMatchObject([
      { error: { details: { argument: 'entries[0]key' } } },
      { error: { details: { argument: 'entries[20001]value' } } },
    ]);
    const row = { n: 1 };
    void client.setMany([...entries(20_000), ['last', row]]);
    row.n = 2;
    await world.run(500);
    expect(world.cluster.store.get('last')?.value).toBe('\t{"n":1}');
  });

  it('lets a call on another key pass the items that wait for their turn', async () => {
    const { world, client } = await oneShard();
    void client.setMany(entries(20_000));
    void client.set('single', 'v');
    await world.run(500);
    const keys = world.cluster.node(1).seen.map(({ key }) => key);
    expect(keys.indexOf('single')).toBeLessThan(17_000);
  });

  it('is canceled by its signal or by closing the client, including its queued items', async () => {
    const { world, client } = await oneShard();
    const controller = new AbortController();
    const aborted = outcomeOf(client.setMany(entries(20_000), { signal: controller.signal }));
    expect(client.pendingCount).toBe(20_000);
    controller.abort('enough');
    const closed = outcomeOf(client.setMany(entries(20_000)));
    void client.close();
    await world.run(20);
    expect([aborted.error, closed.code, client.pendingCount]).toEqual(['enough', 'UNAVAILABLE', 0]);
    expect(world.cluster.applied).toEqual([]);
  });

  it('has no more items in flight than a node accepts, so the rest have a known outcome', async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).holds = true;
    const many = outcomeOf(client.setMany(entries(20_000)));
    await world.run(5020);
    expect(world.cluster.node(1).seen.length).toBeLessThan(10_000);
    expect(many.error).toBeInstanceOf(BatchError);
    const { results } = many.error as BatchError;
    const codes = results.map((result) => (result.ok ? 'ok' : result.error.code));
    const unknown = codes.filter((code) => code === 'OUTCOME_UNKNOWN').length;
    expect(unknown).toBe(world.cluster.node(1).seen.length);
    expect(codes.filter((code) => code === 'DEADLINE_EXCEEDED')).toHaveLength(20_000 - unknown);
  });

  it('continues past the default deadline while responses arrive, but not past an explicit deadline', async () => {
    const { world, client } = await oneShard({ deadline: '1s' });
    const node = world.cluster.node(1);
    node.holds = true;
    const many = outcomeOf(client.setMany(entries(30_000)));
    const bounded = outcomeOf(client.setMany([['bounded', 'v']], { deadline: '1s' }));
    let steps = 0;
    for (; many.state === 'pending' && steps < 100; steps++) {
      await world.run(700);
      node.release();
      node.holds = true;
    }
    expect(many.state).toBe('ok');
    expect(steps).toBeGreaterThan(2);
    expect(bounded.code).toBe('DEADLINE_EXCEEDED');
    // Without responses, the call fails one deadline after the last response.
    const stuck = outcomeOf(client.setMany(entries(10)));
    await world.run(990);
    expect(stuck.state).toBe('pending');
    await world.run(20);
    expect(stuck.code).toBe('OUTCOME_UNKNOWN');
  });

  it('writes all items of the other shards while one shard is unresponsive', async () => {
    const world = new ClientWorld();
    world.cluster.map = world.cluster.mapOf(1, 2, [1, 2]);
    const client = await world.client();
    world.cluster.node(1).holds = true;
    const many = outcomeOf(client.setMany(entries(40_000)));
    await world.run(6000);
    const { results } = many.error as BatchError;
    const isInSecond = (i: number): boolean => slotOfKey(encodeUtf8(`key:${i}`)) >= SLOT_COUNT / 2;
    expect(results.filter(({ ok }, i) => ok !== isInSecond(i))).toEqual([]);
  });

  it('opens no breaker while a slow node works through it', async () => {
    const world = new ClientWorld(1, 1);
    world.cluster.map = world.cluster.mapOf(1, 1, [1]);
    const client = await world.client({ breaker: true, deadline: '1500ms' });
    const opened: number[] = [];
    client.on('unavailable', ({ shard }) => opened.push(shard));
    const many = outcomeOf(client.setMany(entries(6000)));
    while (many.state === 'pending') {
      world.cluster.node(1).holds = true;
      await world.run(1200);
      world.cluster.node(1).release();
    }
    expect([many.state, opened]).toEqual(['ok', []]);
  });

  it('is rejected when other calls have used up the limit', async () => {
    const { world, client } = await oneShard({ pendingCountMax: 10 });
    const first = outcomeOf(client.setMany(entries(20)));
    const second = outcomeOf(client.setMany(entries(2)));
    await world.run(20);
    expect([first.state, second.code]).toEqual(['ok', 'OVERLOADED']);
    const third = outcomeOf(client.setMany(entries(2)));
    await world.run(20);
    expect(third.state).toBe('ok');
  });

  it('requests no more large values at a time than fit in memory', async () => {
    const { world, client } = await oneShard();
    const value = 'v'.repeat(100_000);
    const keys = Array.from({ length: 600 }, (_, i) => `large:${i}`);
    for (const key of keys) world.cluster.store.set(key, { value, version: 1 });
    const first = outcomeOf(client.getMany(keys.slice(0, 100)));
    await world.run(20);
    expect(first.state).toBe('ok');
    // Responses take a millisecond, so requests made in the same millisecond are in flight together.
    let asked = 0;
    let askedMax = 0;
    world.cluster.node(1).reject = () => {
      askedMax = Math.max(askedMax, ++asked);
      return null;
    };
    const all = outcomeOf(client.getMany(keys));
    for (let i = 0; i < 100 && all.state === 'pending'; i++) {
      await world.run(1);
      asked = 0;
    }
    expect(all.state).toBe('ok');
    expect(askedMax * value.length).toBeLessThan(10 * 1024 * 1024);
  });
});

describe('the error of a multi-key call', () => {
  it("takes only a few log lines, and has each item's result", async () => {
    const { world, client } = await oneShard();
    world.cluster.node(1).reject = ({ key }) => {
      if (key.endsWith('7')) return { reason: 'TOO_LARGE' };
      return key.endsWith('3') ? { reason: 'OUTCOME_UNKNOWN' } : null;
    };
    const outcome = outcomeOf(client.setMany(entries(5000)));
    await world.run(100);
    const error = outcome.error as BatchError;
    expect(error).toMatchObject({ code: 'OUTCOME_UNKNOWN', details: { failedCount: 1000, itemCount: 5000 } });
    expect(error.message).toBe(
      [
        '1000 of 5000 items failed',
        '  500 OUTCOME_UNKNOWN ("key:3", "key:13", "key:23", …): rejected: OUTCOME_UNKNOWN',
        '  500 TOO_LARGE ("key:7", "key:17", "key:27", …): rejected: TOO_LARGE',
      ].join('\n'),
    );
    expect(error.results).toHaveLength(5000);
    expect(inspect({ error }).split('\n').length).toBeLessThan(10);
    expect(error.stack?.split('\n')).toHaveLength(3);
    expect(JSON.stringify(error).length).toBeLessThan(500);
  });
});
