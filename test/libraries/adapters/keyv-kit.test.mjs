/**
 * Runs Keyv's test kit, `@keyv/test-suite`, against `quorate/keyv`.
 *
 * Three of its tests write a value with a TTL of one or three seconds, and expect to read it. To keep them from failing
 * on a slow machine, Keyv's clock is frozen and the cluster keeps values longer. `keyv.test.mjs` tests expiry in the
 * cluster.
 *
 * The kit lists vitest as a dependency but never loads it. `../package.json` replaces it, and the lock file nests the
 * replacement under the kit, where it doesn't shadow the real one.
 */
import { keyvApiTests, keyvIteratorTests, keyvNamespaceTest, keyvValueTests } from '@keyv/test-suite';
import Keyv from 'keyv';
import * as vitest from 'vitest';

import { KeyvQuorate } from '../../../src/roots/stores/keyv.js';
import { connected } from './client.mjs';

const LONGER_MS = 600_000;
const WAITS_FOR_EXPIRY = /when expires|expired values/;

const cache = await connected();

class PatientStore extends KeyvQuorate {
  set(key, value, ttlMs) {
    return super.set(key, value, ttlMs && ttlMs + LONGER_MS);
  }
}

vitest.beforeEach(({ task }) => {
  if (WAITS_FOR_EXPIRY.test(task.name)) return undefined;
  const clock = vitest.vi.spyOn(Date, 'now').mockReturnValue(Date.now());
  return () => clock.mockRestore();
});

const KITS = {
  API: keyvApiTests,
  values: keyvValueTests,
  namespaces: keyvNamespaceTest,
  iterator: keyvIteratorTests,
};
for (const [name, kit] of Object.entries(KITS)) {
  vitest.describe(name, () => kit(vitest, Keyv, () => new PatientStore(cache)));
}
