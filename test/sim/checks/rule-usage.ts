/**
 * Checks a shard's prefix rules against its items. Each rule's usage and index must match its items, and no item may live
 * longer than its rule allows.
 */
import { decodeLatin1, EMPTY_BYTES } from '../../../src/foundation/base/index.js';
import { chargeOf, Item, LifetimeCharges, lifetimeOf } from '../../../src/shard/store/index.js';
import { DATABASE_COUNT } from '../../../src/shard/protocol/index.js';
import type { Kv, Rule } from '../../../src/shard/kv/index.js';
import type { ShardState } from '../../../src/shard/kv/state/shard-state.js';

/** An incorrect count stays incorrect, so there is no need to check after every entry. */
const CHECKED_EVERY = 16;

export class RuleViolation extends Error {
  override readonly name = 'RuleViolation';
}

export function watchRuleUsage(kv: Kv): void {
  const apply = kv.apply.bind(kv);
  kv.apply = (index, term, data, results) => {
    // Check before the entry is applied, because applying it may pause midway.
    if (index % CHECKED_EVERY === 0) checkRuleUsage(kv);
    apply(index, term, data, results);
  };
}

export function checkRuleUsage(kv: Kv): void {
  for (const rule of kv.rules.list) checkRule((kv as unknown as { readonly state: ShardState }).state, rule);
}

function checkRule(state: ShardState, { options, usage, index }: Rule): void {
  const { databases, timestampMs } = state;
  const { prefix, ttlMs } = options;
  const name = `the rule ${Buffer.from(prefix).toString()}*`;
  const item = new Item();
  let [bytes, items, coldBytes, coldItems] = [0, 0, 0, 0];
  let [indexCharge, orphanedBytes] = [0, 0];
  for (let database = 0; database < DATABASE_COUNT; database++) {
    const indexedKeys: string[] = [];
    const charges = new LifetimeCharges();
    const visit = (): void => {
      const { keyBytes, keyStart, keyEnd } = item;
      if (!prefix.every((byte, i) => keyStart + i < keyEnd && keyBytes[keyStart + i] === byte)) return;
      if (index !== null && item.hash < index.indexedTo(database)) {
        indexCharge += index.chargeOfKey(keyEnd - keyStart);
        indexedKeys.push(decodeLatin1(keyBytes.subarray(keyStart, keyEnd)));
      }
      if (usage.isScanning && !usage.isCounted(database, item.hash)) return;
      const charge = chargeOf(keyEnd - keyStart, item.valueEnd - item.valueStart);
      bytes += charge;
      items++;
      if (item.isCold) [coldBytes, coldItems] = [coldBytes + charge, coldItems + 1];
      else charges.add(lifetimeOf(item), charge);
      if (state.isOrphaned(database, item)) orphanedBytes += charge;
      // Keys that are being migrated get their expiry afterward.
      if (!state.mayChange(database, item)) return;
      if (!usage.isScanning && ttlMs > 0 && (item.expiryMs || Infinity) > timestampMs + ttlMs)
        throw new RuleViolation(`a key outlives ${name}`);
    };
    for (const items of [databases.toRead(database), databases.coldItemsOf(database)]) {
      let cursor = 0;
      do cursor = items?.sweep(cursor, item, visit) ?? 0;
      while (cursor !== 0);
    }
    if (JSON.stringify(charges) !== JSON.stringify(usage.chargesIn(database)))
      throw new RuleViolation(`${name} has the wrong charges by lifetime in database ${database}`);
    const listed = [...(index?.keysIn(database, { start: prefix, end: EMPTY_BYTES }, false) ?? [])];
    indexedKeys.sort();
    if (listed.length !== indexedKeys.length || listed.some((key, i) => decodeLatin1(key) !== indexedKeys[i]))
      throw new RuleViolation(`the index of ${name} has the wrong keys in database ${database}`);
  }
  if (index !== null && index.charge !== indexCharge)
    throw new RuleViolation(`the index of ${name} has ${index.charge} bytes instead of ${indexCharge}`);
  // The keys that a shard is dropping are only estimated.
  if (!state.slotMigration.isDropping && orphanedBytes !== usage.orphanedBytes)
    throw new RuleViolation(`${name} counts ${usage.orphanedBytes} orphaned bytes, and has ${orphanedBytes}`);
  if (coldBytes !== usage.coldBytes || coldItems !== usage.coldItems)
    throw new RuleViolation(
      `${name} counts ${usage.coldItems} cold keys of ${usage.coldBytes} bytes, and has ${coldItems} of ${coldBytes}`,
    );
  if (bytes !== usage.bytes || items !== usage.items)
    throw new RuleViolation(
      `${name} counts ${usage.items} keys of ${usage.bytes} bytes, and has ${items} of ${bytes}`,
    );
}
