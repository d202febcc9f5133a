/** Which of a file's keys count against a cluster's limits. */
import { expect, it } from 'vitest';

import type { Capacity } from '../../../../src/operations/copies/capacity.js';
import { FileFit } from '../../../../src/operations/copies/file-fit.js';
import { rulesOf } from '../../../../src/foundation/settings/index.js';
import { stateOf } from '../../../support/clients/cluster-keys.js';

const MIB = 2 ** 20;
const HOUR_MS = 3_600_000;
const FITS = 'fits';
const NO_MEMORY = 'need 20.0 MiB of memory, and the cluster has 10.0 MiB';

interface Case extends Partial<Pick<Capacity, 'bytesMax' | 'keysMax'>> {
  readonly policy?: Capacity['settings']['evictionPolicy'];
  readonly rule?: string;
  readonly isWhole?: boolean;
  readonly hasPlacements?: boolean;
  readonly ttlMs?: number;
  readonly distinct?: number;
}

it.each<[Case, string]>([
  [{}, NO_MEMORY],
  [{ bytesMax: 19 * MIB }, FITS],
  [{ distinct: 5 }, FITS],
  [{ ttlMs: 1000 }, FITS],
  [{ policy: 'lru' }, FITS],
  [{ policy: 'lru', isWhole: true }, NO_MEMORY],
  [{ policy: 'lru', rule: 'evict=never' }, NO_MEMORY],
  [{ policy: 'volatile-lru' }, NO_MEMORY],
  [{ policy: 'volatile-lru', ttlMs: HOUR_MS }, FITS],
  [{ policy: 'volatile-lru', rule: 'ttl=1h' }, FITS],
  [{ rule: 'evict=lru' }, FITS],
  [{ rule: 'evict=lru', isWhole: true }, NO_MEMORY],
  [{ rule: 'max-memory=1mb evict=lru', isWhole: true }, FITS],
  [{ rule: 'max-memory=1mb max-disk=1gb', isWhole: true }, FITS],
  [{ bytesMax: Infinity, rule: 'max-memory=1mb' }, 'under the rule k:*, which allows 1.0 MiB'],
  [{ bytesMax: Infinity, rule: 'max-memory=1mb', hasPlacements: true }, FITS],
  [{ bytesMax: Infinity, keysMax: 10 }, 'can hold 10 keys'],
  [{ bytesMax: Infinity, keysMax: 19 }, FITS],
])('20 keys of 1 MiB with %o: %s', (given, expected) => {
  const { bytesMax = 10 * MIB, keysMax = Infinity, policy = 'none', rule, ttlMs = Infinity } = given;
  const { isWhole = false, hasPlacements = false, distinct = 20 } = given;
  const rules = rulesOf(rule === undefined ? [] : [{ name: 'rule:k:*', value: rule }]);
  const settings = { evictionPolicy: policy, splitBytes: 1024 * MIB };
  const fit = new FileFit(
    { bytesMax, keysMax, shards: 1, settings, rules, mayCompressKey: () => true },
    { isWhole, hasPlacements, nowMs: 0 },
  );
  for (let i = 0; i < 20; i++)
    fit.add({ entry: stateOf(`k:${i % distinct}`, ''), bytes: MIB, firstExpiryMs: ttlMs });
  if (expected === FITS) fit.check('it');
  else expect(() => fit.check('it')).toThrow(expected);
});
