/** A chaos run's SDK clients don't await their calls, and the checker holds them to the order that the SDK promises. */
import { expect, test } from 'vitest';

import { CallOrder } from '../../../chaos/clients/call-order.js';
import { record, SdkWorker, sdkMix, type ClientContext } from '../../../chaos/clients/workers.js';
import type { ClientRequest, WorkloadResult } from '../../../chaos/clients/workloads.js';
import { NO_EXPIRY_SLACK } from '../../../chaos/history/check-key-model.js';
import { History, type HistoryValue } from '../../../chaos/history/history-record.js';
import { checkKeys } from '../../../chaos/verdict/check-keys.js';
import { checkUnawaited } from '../../../chaos/verdict/check-unawaited.js';
import { Prng } from '../../../src/foundation/base/index.js';
import type { ClientStreamHandler, ClientTransport } from '../../../src/foundation/ports/index.js';
import { PipelineRequestWriter } from '../../../src/foundation/cache-codec/index.js';

interface Call extends ClientRequest {
  readonly output?: HistoryValue;
  /** How often a read is sent. */
  readonly sends?: number;
}

const put = (value: string, key = 'k'): Call => ({ op: 'put', key, value });
const get = (output: HistoryValue, more: Partial<Call> = {}): Call => ({
  op: 'get',
  key: 'k',
  output,
  ...more,
});

function contextOf(sdk: object = {}): ClientContext {
  let nowNs = 0;
  return { history: new History(), nowNs: () => ++nowNs, isOver: false, sdk } as ClientContext;
}

/** The calls of each burst are all made before any of them returns. */
async function historyOf(...bursts: readonly (readonly Call[])[]): Promise<History> {
  const context = contextOf();
  const order = new CallOrder();
  const transport: Pick<ClientTransport, 'openPipeline'> = {
    openPipeline: () => ({ write: () => true, close: () => undefined }),
  };
  order.observe(transport);
  const stream = transport.openPipeline('', {} as ClientStreamHandler);
  const answer = ({ op, key, output = null, sends = 1 }: Call): Promise<WorkloadResult> => {
    for (let i = 0; op === 'get' && i < sends; i++) stream.write(readRequest(key));
    return Promise.resolve({ status: 'ok', output });
  };
  for (const calls of bursts) {
    await Promise.all(
      calls.map((call) =>
        record(context, context.history.freshClient(), call, (_, operation) =>
          order.track(operation, call, () => answer(call)),
        ),
      ),
    );
  }
  return context.history;
}

function readRequest(key: string): Uint8Array {
  const writer = new PipelineRequestWriter();
  writer.begin({});
  writer.get(1, Buffer.from(key), true);
  return writer.finish();
}

async function problemOf(...bursts: readonly (readonly Call[])[]): Promise<string | undefined> {
  return checkKeys(await historyOf(...bursts), NO_EXPIRY_SLACK).problems[0];
}

const OUT_OF_ORDER = "linearizable, but not in the order of the SDK's calls";

test('a read must see an earlier write that is still in flight', async () => {
  expect(await problemOf([put('a'), get('a')])).toBeUndefined();
  expect(await problemOf([put('a'), get(null)])).toContain(OUT_OF_ORDER);
  expect(await problemOf([put('a'), get(null, { sends: 2 })])).toContain(OUT_OF_ORDER);
});

test('a read must not see a later write, unless it was repeated', async () => {
  expect(await problemOf([get(null), put('a')])).toBeUndefined();
  expect(await problemOf([get('a'), put('a')])).toContain(OUT_OF_ORDER);
  expect(await problemOf([get('a', { sends: 2 }), put('a')])).toBeUndefined();
});

test('a repeated read excuses neither reads of other keys nor later reads', async () => {
  const repeated = get(null, { sends: 2 });
  expect(await problemOf([{ ...repeated, key: 'other' }, get('a'), put('a')])).toContain(OUT_OF_ORDER);
  expect(await problemOf([repeated], [get('a'), put('a')])).toContain(OUT_OF_ORDER);
});

test('writes take effect in the order of their calls', async () => {
  expect(await problemOf([put('a'), put('b')], [get('b')])).toBeUndefined();
  expect(await problemOf([put('a'), put('b')], [get('a')])).toContain(OUT_OF_ORDER);
});

test('a stale read is held only to its bound', async () => {
  const stale = { consistency: 'stale' } as const;
  expect(await problemOf([put('a'), get(null, stale)])).toBeUndefined();
  expect(await problemOf([get('a', stale), put('a')])).toBeUndefined();
  const problem = await problemOf([put('a')], [get(null, stale)]);
  expect(problem).toContain('no order explains');
  expect(problem).not.toContain(OUT_OF_ORDER);
});

test('a run must have checked each kind of overlapping calls', async () => {
  const problemsOf = async (...bursts: Call[][]): Promise<readonly string[]> =>
    checkUnawaited((await historyOf(...bursts)).operations).problems;
  expect(await problemsOf([get(null), put('a'), put('b'), get('b')])).toEqual([]);
  expect(await problemsOf([get(null)], [put('a')], [put('b')], [get('b')])).toHaveLength(3);
  expect(await problemsOf([get(null, { sends: 2 }), put('a'), put('b'), get('b')])).toEqual([
    'no write after a read was checked for its order',
  ]);
});

test('an SDK worker overlaps reads and writes, on the same key and on others', async () => {
  const inFlight = new Set<{ kind: string; key: string }>();
  const seen = new Set<string>();
  let calls = 0;
  const method = (kind: string, result: unknown) => async (key: string) => {
    for (const other of inFlight)
      seen.add(`${other.kind}, ${kind}, ${other.key === key ? 'same' : 'other'} key`);
    const call = { kind, key };
    inFlight.add(call);
    context.isOver = ++calls >= 500;
    await Promise.resolve();
    inFlight.delete(call);
    return result;
  };
  const context = contextOf({ getEntry: method('read', undefined), increment: method('write', 1) });
  await new SdkWorker(context, new Prng(1), { ...sdkMix(['counter']), pauseMsMax: 1 }, new CallOrder()).run();
  expect(seen.size).toBe(8);
});
