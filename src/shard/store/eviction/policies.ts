/** The eviction policies. Each says which keys may be evicted, and in which order. */

/** `ttl` evicts the keys that expire soonest. */
export type EvictionOrder = 'lru' | 'lfu' | 'ttl';

/** `none` evicts nothing, and rejects writes that don't fit. A `volatile` policy evicts only keys that expire. */
export type EvictionPolicy = 'none' | 'lru' | 'lfu' | `volatile-${EvictionOrder}`;

/** The keys that may be evicted, apart from leases, which never may. */
export type EvictionScope = 'none' | 'expiring' | 'all';

export const POLICY_PARTS: Readonly<
  Record<EvictionPolicy, { readonly scope: EvictionScope; readonly order: EvictionOrder | null }>
> = {
  none: { scope: 'none', order: null },
  lru: { scope: 'all', order: 'lru' },
  lfu: { scope: 'all', order: 'lfu' },
  'volatile-lru': { scope: 'expiring', order: 'lru' },
  'volatile-lfu': { scope: 'expiring', order: 'lfu' },
  'volatile-ttl': { scope: 'expiring', order: 'ttl' },
};
