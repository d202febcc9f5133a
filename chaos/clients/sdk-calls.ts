/** Converts a history operation to an SDK call, and the SDK's result to the history's format. */
import { QuorateError } from '../../src/foundation/base/index.js';
import type { CacheClient, CallOptions } from '../../src/client/index.js';
import { recordedValue } from './values.js';
import type { WorkloadResult, ClientRequest } from './workloads.js';

/** The SDK guarantees that a request that fails with any other code wasn't applied. */
export const MAY_BE_APPLIED: readonly string[] = ['OUTCOME_UNKNOWN', 'INCOMPLETE', 'INTERNAL'];

export async function askSdk(
  sdk: CacheClient,
  asked: ClientRequest,
  options: CallOptions = {},
): Promise<WorkloadResult> {
  try {
    return { status: 'ok', ...(await call(sdk, asked, options)) };
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    const isUnknown = asked.op !== 'get' && MAY_BE_APPLIED.includes(error.code);
    return { status: isUnknown ? 'unknown' : 'fail', output: null };
  }
}

async function call(
  sdk: CacheClient,
  asked: ClientRequest,
  options: CallOptions,
): Promise<Omit<WorkloadResult, 'status'>> {
  const { op, key } = asked;
  const value = asked.text ?? String(asked.value);
  // Redis clients read and increment the same keys, so digits must be stored as plain text.
  const write = { ...options, as: 'string', ...(asked.ttlMs !== undefined && { ttl: asked.ttlMs }) } as const;
  switch (op) {
    case 'get': {
      const { consistency = 'linearizable', maxStalenessMs } = asked;
      const bound = maxStalenessMs === undefined ? {} : { maxStaleness: maxStalenessMs };
      const found = await sdk.getEntry(key, { ...options, consistency, ...bound, as: 'string' });
      if (found === undefined) return { output: null, version: 0 };
      return { output: recordedValue(found.value), version: found.version };
    }
    case 'put':
      return { output: null, version: (await sdk.set(key, value, write)).version };
    case 'put_if_absent': {
      const { applied, version } = await sdk.setIfAbsent(key, value, write);
      return { output: applied ? 1 : 0, version };
    }
    case 'cas': {
      const { applied, version } = await sdk.compareAndSet(key, asked.expectedVersion ?? 0, value, write);
      return { output: applied ? 1 : 0, version };
    }
    case 'del':
      return { output: (await sdk.delete(key, options)) ? 1 : 0 };
    case 'incr':
      return { output: Number(await sdk.increment(key, 1, options)) };
    default:
      throw new Error(`${op} isn't supported by the SDK workers`);
  }
}
