/** What a support bundle leaves out of the findings of `quorate doctor`. */
import { expect, it } from 'vitest';
import { encodeUtf8 } from '../../../src/foundation/base/index.js';
import type { Facts } from '../../../src/operations/findings/facts.js';
import { findAdvice, findStuckTransactions } from '../../../src/operations/findings/usage-findings.js';
import { factsWithoutKeys } from '../../../src/operations/without-keys.js';

const KEY = 'patient:ada:';
const FACTS: Facts = {
  clusterId: 'c',
  cluster: null,
  nodes: [],
  settings: new Map(),
  unchecked: [],
  advice: [
    {
      kind: 'slot_filling',
      prefix: encodeUtf8(KEY),
      isHidden: false,
      subject: `the placement of ${KEY}*`,
      what: 'it grows',
      next: 'delete data',
      commands: [],
    },
  ],
  stuck: [{ shard: 1, primary: 2, ageMs: 60_000, isWholeShard: false, keyCount: 1, keys: [encodeUtf8(KEY)] }],
};

it.each([findAdvice, findStuckTransactions])('%o names no key in a bundle', (find) => {
  expect(JSON.stringify(find(FACTS))).toContain(KEY);
  const hidden = JSON.stringify(find(factsWithoutKeys(FACTS)));
  expect(hidden).toContain('(hidden)');
  expect(hidden).not.toContain(KEY);
});
