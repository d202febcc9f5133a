/** Edge cases of the meta group's slot migration commands. The simulator tests the normal flow. */
import { expect, it } from 'vitest';

import { KeyPlacements, must, SLOT_COUNT } from '../../../../src/foundation/base/index.js';
import {
  applyMetaCommand,
  decodeMetaState,
  encodeBeginSlotMigration,
  encodeSlotMigrationStep,
  encodeMetaState,
  encodePlace,
  openSlotMigration,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';

it('keys cannot be placed in a slot that does not exist', () => {
  const state = makeState(3, 1);
  const placements = new KeyPlacements([{ prefix: 'a:', slot: SLOT_COUNT, isQueue: false }]);
  const commands = [
    encodePlace(state, placements),
    encodeBeginSlotMigration({ kind: 'place', note: '', placements }),
  ];
  for (const command of commands)
    expect(applyMetaCommand(state, command).rejection).toBe('there is no slot 16384');
});

it.each([true, false])('a shard records whether the balancer split it off: %s', (isAutomatic) => {
  const split = {
    source: 1,
    slots: { firstSlot: 8192, lastSlot: SLOT_COUNT - 1 },
    nodes: [1, 2, 3],
    isAutomatic,
  };
  const command = encodeBeginSlotMigration({ kind: 'split', note: '', ...split });
  // The flags are followed only by the byte that says whether there are placements.
  expect(command.at(-2)).toBe(isAutomatic ? 2 : 0);
  const begun = decodeMetaState(encodeMetaState(applyMetaCommand(makeState(3, 1), command).state));
  const { state } = applyMetaCommand(
    begun,
    encodeSlotMigrationStep(must(openSlotMigration(begun), 'a plan'), 'start'),
  );
  const { shards } = decodeMetaState(encodeMetaState(state));
  expect(shards.map((shard) => shard.isAutomatic === true)).toEqual([false, isAutomatic]);
});
