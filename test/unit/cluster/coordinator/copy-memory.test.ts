/** When a coordinator aborts a copy for lack of memory. */
import { expect, test } from 'vitest';

import { must } from '../../../../src/foundation/base/index.js';
import type { ShardUse } from '../../../../src/cluster/coordinator/memory-shares.js';
import {
  applyMetaCommand,
  encodeBeginSlotMigration,
  encodeSlotMigrationStep,
  openSlotMigration,
} from '../../../../src/cluster/meta/index.js';
import { SlotMigrationMemory } from '../../../../src/cluster/coordinator/copy-memory.js';
import { makeState } from '../../../support/loop/meta.js';

const MIB = 1024 * 1024;

test('a shard that has not reported yet is no reason to abort a copy', () => {
  const slots = { firstSlot: 8192, lastSlot: 16_383 };
  const merge = encodeBeginSlotMigration({ kind: 'merge', note: '', source: 2, target: 1, slots });
  const waiting = applyMetaCommand(makeState(3, 2), merge).state;
  const { state } = applyMetaCommand(
    waiting,
    encodeSlotMigrationStep(must(openSlotMigration(waiting), 'plan'), 'start'),
  );
  const uses = new Map<number, ShardUse>();
  const inputs = {
    shards: state.shards,
    shares: [1, 2].map((group) => ({
      group,
      version: 1,
      bytesMax: (group === 1 ? 70 : 30) * MIB,
      itemsMax: 0,
    })),
    limits: new Map(state.nodes.map(({ id }) => [id, { bytesMax: 100 * MIB, itemsMax: 0 }])),
    uses,
  };
  const memory = new SlotMigrationMemory({
    state: () => state,
    inputsOf: () => inputs,
    useOf: (group) => uses.get(group),
    askUsage: () => undefined,
  });
  const report = (group: number, charge: number): string | null => {
    uses.set(group, { charge, items: 1, budgetVersion: 1, budgetBytes: charge, budgetItems: 0 });
    return memory.whyOutOfMemory();
  };
  expect([report(2, 20 * MIB), report(2, 20 * MIB), report(1, 10 * MIB)]).toEqual([null, null, null]);
  expect(report(1, 70 * MIB)).toContain('for a second copy');
});
