/**
 * An item's lifetime decides which eviction policies may choose it (docs/decisions/0183-what-is-evictable.md). It
 * depends only on the stored item, and never on the time, so the bytes of each lifetime can be counted exactly.
 */
import { isLeaseValue } from '../../../foundation/base/index.js';
import { endMsOf, EXPIRING_HASH_TYPE } from './field-expiry.js';
import { STRING_TYPE, type StoredItem } from './item.js';

/** A `lease` is never evicted. An `expiring` item has a TTL, or is a hash whose fields all have one. */
export type Lifetime = 'lasting' | 'expiring' | 'lease';

export function lifetimeOf(item: StoredItem): Lifetime {
  const { type } = item;
  if (item.expiryMs !== 0) return isLease(item) ? 'lease' : 'expiring';
  if (type !== EXPIRING_HASH_TYPE) return 'lasting';
  // The trees may have been edited in place since the item was counted, so they aren't read here.
  const fieldsExpire = item.forest === null ? endMsOf(item) !== 0 : item.firstTreeCount === 0;
  return fieldsExpire ? 'expiring' : 'lasting';
}

function isLease({ expiryMs, type, valueBytes, valueStart, valueEnd }: StoredItem): boolean {
  return expiryMs !== 0 && type === STRING_TYPE && isLeaseValue(valueBytes, valueStart, valueEnd);
}

/** The charges of some items in memory, by lifetime. */
export class LifetimeCharges {
  lasting = 0;
  expiring = 0;
  lease = 0;
  leaseCount = 0;

  get total(): number {
    return this.lasting + this.expiring + this.lease;
  }

  /** A lease is added or subtracted as a whole. */
  add(lifetime: Lifetime, charge: number): void {
    if (lifetime === 'lasting') this.lasting += charge;
    else if (lifetime === 'expiring') this.expiring += charge;
    else {
      this.lease += charge;
      this.leaseCount += Math.sign(charge);
    }
  }
}
