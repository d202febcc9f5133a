/**
 * An item's lifetime decides which eviction policies may choose it (docs/design/memory.md#what-is-evictable). It
 * depends only on the stored item, and never on the time, so the bytes of each lifetime can be counted exactly.
 */
import {
  isLeaseValue,
  isMarkerKey,
  isResultValue,
  isRunningCall,
  markerKindOf,
} from '../../../foundation/base/index.js';
import { endMsOf, EXPIRING_HASH_TYPE } from './field-expiry.js';
import { STRING_TYPE, type StoredItem } from './item.js';

/**
 * An `expiring` item has a TTL, or is a hash whose fields all have one. A `lease` is never evicted. An `idempotent` call
 * has a lease that is `running`, and then a `result`. A tag's marker is an `evictableTag` if all values with that tag
 * may be evicted, and a `protectedTag` if some may not.
 */
export type Lifetime =
  | 'lasting'
  | 'expiring'
  | 'lease'
  | 'running'
  | 'result'
  | 'evictableTag'
  | 'protectedTag';

export function lifetimeOf(item: StoredItem): Lifetime {
  const { type } = item;
  if (item.expiryMs !== 0) return lifetimeWithTtl(item);
  if (type === STRING_TYPE) return tagLifetimeOf(item) ?? 'lasting';
  if (type !== EXPIRING_HASH_TYPE) return 'lasting';
  // The trees may have been edited in place since the item was counted, so they aren't read here.
  const fieldsExpire = item.forest === null ? endMsOf(item) !== 0 : item.firstTreeCount === 0;
  return fieldsExpire ? 'expiring' : 'lasting';
}

/** The lifetime that the item has if it has a TTL. */
export function lifetimeWithTtl(item: StoredItem): Lifetime {
  const { type, valueBytes, valueStart, valueEnd } = item;
  if (type !== STRING_TYPE) return 'expiring';
  if (isLeaseValue(valueBytes, valueStart, valueEnd))
    return isRunningCall(valueBytes, valueStart, valueEnd) ? 'running' : 'lease';
  return isResultValue(valueBytes, valueStart, valueEnd) ? 'result' : (tagLifetimeOf(item) ?? 'expiring');
}

function tagLifetimeOf(item: StoredItem): Lifetime | null {
  const kind = markerKindOf(item.valueBytes, item.valueStart, item.valueEnd);
  return kind !== null && isMarkerKey(item.keyBytes, item.keyStart, item.keyEnd) ? kind : null;
}

export function isLease(lifetime: Lifetime): boolean {
  return lifetime === 'lease' || lifetime === 'running';
}

export function countsAsResult(lifetime: Lifetime): boolean {
  return lifetime === 'result' || lifetime === 'running';
}

/** The charges of some items in memory, by lifetime. */
export class LifetimeCharges {
  lasting = 0;
  expiring = 0;
  /** The leases include those that are `running`. */
  lease = 0;
  leaseCount = 0;
  running = 0;
  runningCount = 0;
  result = 0;
  resultCount = 0;
  evictableTag = 0;
  protectedTag = 0;

  get total(): number {
    return this.lasting + this.expiring + this.lease + this.result + this.evictableTag + this.protectedTag;
  }

  /** A lease or a result is added or subtracted as a whole. */
  add(lifetime: Lifetime, charge: number): void {
    if (lifetime === 'lasting') this.lasting += charge;
    else if (lifetime === 'expiring') this.expiring += charge;
    else if (lifetime === 'evictableTag') this.evictableTag += charge;
    else if (lifetime === 'protectedTag') this.protectedTag += charge;
    else if (lifetime === 'result') {
      this.result += charge;
      this.resultCount += Math.sign(charge);
    } else {
      this.lease += charge;
      this.leaseCount += Math.sign(charge);
      if (lifetime === 'lease') return;
      this.running += charge;
      this.runningCount += Math.sign(charge);
    }
  }
}
