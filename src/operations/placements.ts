/** Changes key placements, and sets the rule for a job queue's prefix (docs/guides/placement.md). */
import { QuorateError } from '../foundation/base/errors/index.js';
import type { PlaceRequest, PlaceResponse } from '../foundation/ports/index.js';
import {
  describeRule,
  readRule,
  RULE_SETTING,
  rulesOf,
  type PrefixRule,
} from '../foundation/settings/rules/index.js';
import type { AdminClient } from './cluster.js';
import { retryWhile } from './retries.js';

const RETRY_MS_MAX = 15_000;

/** Sends a `place` request. An OUTCOME_UNKNOWN or OVERLOADED error gets a hint to run the command again. */
export async function place(admin: AdminClient, request: PlaceRequest): Promise<PlaceResponse> {
  const { ports, timeoutMs } = admin;
  const endMs = ports.monoMs() + Math.min(RETRY_MS_MAX, timeoutMs);
  // This occurs when two applications place their keys at the same time.
  const isBusy = ({ code }: QuorateError): boolean => code === 'OVERLOADED' && ports.monoMs() < endMs;
  try {
    return await retryWhile(ports, isBusy, () => admin.call('place', request));
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    if (error.code === 'OUTCOME_UNKNOWN' || error.code === 'OVERLOADED')
      throw new QuorateError(error.code, error.message, { next: 'run the same command again' });
    throw error;
  }
}

/** Turns on `evict=never` and `redeliver` for a prefix. The other options of an existing rule are kept. */
export async function protectQueue(admin: AdminClient, prefix: string): Promise<PrefixRule> {
  const pattern = `${prefix}*`;
  const name = RULE_SETTING + pattern;
  const [former] = rulesOf((await admin.call('config', { action: 'get', name, value: '' })).settings);
  const kept = former === undefined ? '' : `${describeRule(former)} `;
  const read = readRule(pattern, `${kept}evict=never redeliver=true`);
  if (!read.ok) throw new QuorateError('INVALID_ARGUMENT', read.problem);
  await admin.call('config', { action: 'set', name, value: describeRule(read.rule) });
  return read.rule;
}
