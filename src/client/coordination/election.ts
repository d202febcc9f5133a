/** Leader election. The leader holds a lock whose value also contains the leader's name and fencing token. */
import { QuorateError } from '../../foundation/base/index.js';
import { readName, checkOptions, parseDuration, type Duration } from '../arguments.js';
import { asOperation } from '../calls/call-errors.js';
import { Polling } from '../calls/multi-step.js';
import { isUnavailable } from '../calls/shard-breakers.js';
import type { AbortSource } from '../calls/waits.js';
import type { ClientDeps } from '../client-deps.js';
import { CALL_OPTIONS, callOptionsOf, readSignal, type CallOptions } from '../client-options.js';
import { encodeKey, holderOf, withHolder, type Key } from '../keys-and-values.js';
import { readBytes, readWithMetaCall } from '../keys/operations.js';
import { KeyWatch } from '../watch/key-watch.js';
import { Lease, lockOf, readLeaseTtl, type Lock } from './lock.js';

/** The options of `cache.election`. */
export interface ElectionOptions {
  /** How long the election stays without a leader after the leader crashes. Default 10 s, minimum 100 ms. */
  readonly ttl?: Duration;
}

/** The options of `Election.campaign`. */
export interface CampaignOptions {
  /**
   * How long to wait to be elected. Default: no limit. During an outage, the last attempt can take longer, because each
   * of its requests has the client's default deadline.
   */
  readonly wait?: Duration;
  /** Ends the campaign with the signal's reason. It has no effect once the candidate is elected. */
  readonly signal?: AbortSource;
}

/** The candidate that currently leads an election. */
export interface Leader {
  /** The name that the leader passed to `campaign`. */
  readonly name: string;
  /** The leader's fencing token, which is higher than that of every earlier leader. */
  readonly token: number;
}

/**
 * Elects one leader among any number of processes. The candidate that has waited longest isn't necessarily elected
 * next.
 */
export interface Election {
  /**
   * Waits until this candidate is elected, retrying through cluster outages. `name` (1 to 256 characters) identifies
   * the candidate to observers. The result is a `Lock`: its `signal` fires when leadership is lost, and `release()`
   * resigns. Rejects with DEADLINE_EXCEEDED after `wait`.
   */
  campaign(name: string, options?: CampaignOptions): Promise<Lock>;
  /**
   * Returns the current leader, or undefined if there is none. Rejects with WRONG_TYPE if the key is used for something
   * else.
   */
  leader(options?: CallOptions): Promise<Leader | undefined>;
  /** Yields the current leader and then each change, with undefined for no leader. It may skip short-lived states. */
  observe(options?: { readonly signal?: AbortSource }): AsyncIterable<Leader | undefined>;
}

/** Throws INVALID_ARGUMENT. */
export function createElection(deps: ClientDeps, given: Key, options?: ElectionOptions): Election {
  checkOptions(options, ['ttl']);
  const key = encodeKey(given);
  const ttlMs = readLeaseTtl('ttl', options?.ttl);
  const isTemporary = (error: unknown): boolean => isUnavailable(error) && !deps.waits.isClosed;

  async function campaign(name: string, campaignOptions: CampaignOptions = {}): Promise<Lock> {
    readName('name', name);
    checkOptions(campaignOptions, ['wait', 'signal']);
    const { wait, signal } = campaignOptions;
    const waitMs = wait === undefined ? Infinity : parseDuration('wait', wait);
    const polling = new Polling(deps, waitMs, readSignal(signal));
    const call = callOptionsOf(campaignOptions);
    let cause: unknown;
    do {
      // Each attempt has its own owner value, so the cleanup after a failed attempt can't delete a later attempt's
      // lock.
      const lease = new Lease(deps, key, ttlMs, (owner, token) => withHolder(owner, token, name));
      try {
        const found = (await lease.read(call)) ?? (await lease.take(call));
        if (found === 'taken') return lockOf(lease);
        if (found !== null) leaderIn(found);
        cause = undefined;
      } catch (error) {
        if (!isTemporary(error)) throw error;
        cause = error;
      }
    } while (await polling.next());
    const message = `the candidate wasn't elected within ${waitMs} ms`;
    throw new QuorateError('DEADLINE_EXCEEDED', message, { waitedFor: 'election' }, { cause });
  }

  async function leader(call?: CallOptions): Promise<Leader | undefined> {
    checkOptions(call, CALL_OPTIONS);
    const found = await deps.runner.run('leader', call, () => readWithMetaCall(key, undefined, readBytes));
    return found === null ? undefined : leaderIn(found);
  }

  async function* observe(call: { readonly signal?: AbortSource } = {}): AsyncGenerator<Leader | undefined> {
    checkOptions(call, ['signal']);
    const retry = async <T>(attempt: () => Promise<T>): Promise<T> => {
      for (const polling = new Polling(deps, Infinity, readSignal(call.signal)); ; await polling.next()) {
        try {
          return await attempt();
        } catch (error) {
          if (!isTemporary(error)) throw error;
        }
      }
    };
    const watch = new KeyWatch(deps, { ...call, key, values: false });
    try {
      await retry(() => watch.ready(call));
      let last = await retry(() => leader(call));
      yield last;
      for await (const _event of watch) {
        const current = await retry(() => leader(call));
        if (current?.token !== last?.token || current?.name !== last?.name) yield (last = current);
      }
    } catch (error) {
      // Closing the client ends the loop without an error, as it does for a watch.
      if (!deps.waits.isClosed) throw error;
    } finally {
      watch.close();
    }
  }

  return { campaign: (name, call) => asOperation('campaign', call, campaign(name, call)), leader, observe };
}

function leaderIn({ value, version }: { readonly value: Uint8Array; readonly version: number }): Leader {
  const holder = holderOf(value);
  if (holder === null)
    throw new QuorateError('WRONG_TYPE', 'the key holds a value that was not written by an election');
  // The token is the version of the leader's first write, and isn't known until that write completes. The first renewal
  // adds the token to the value. Until then, the key's version is the token.
  return { name: holder.name, token: holder.token || version };
}
