/**
 * `quorate/keyv` under the test kit of Keyv, `@keyv/test-suite`.
 *
 * Three of its tests write a value that lives for one or three seconds, and expect to read it. So that they can't fail on a slow
 * machine, Keyv's clock stands still, and the cluster keeps values longer. Expiry in the cluster is tested in `keyv.test.mjs`.
 *
 * The kit names vitest as a dependency, and never loads it. `../package.json` replaces it, and the lock file keeps the
 * replacement below the kit, where it does not hide the real one.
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
