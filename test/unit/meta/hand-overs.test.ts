/** Commands for hand-overs that no coordinator of this build would send. */
import { expect, it } from 'vitest';

import { KeyPlacements, SLOT_COUNT } from '../../../src/base/index.js';
import { applyMetaCommand, encodeBeginHandOver, encodePlace } from '../../../src/meta/index.js';
import { makeState } from '../../support/loop/meta.js';

it('keys cannot be placed in a slot that does not exist', () => {
  const state = makeState(3, 1);
  const placements = new KeyPlacements([{ prefix: 'a:', slot: SLOT_COUNT, isQueue: false }]);
  const commands = [
    encodePlace(state, placements),
    encodeBeginHandOver({ kind: 'place', note: '', placements }),
  ];
  for (const command of commands)
    expect(applyMetaCommand(state, command).refusal).toBe('there is no slot 16384');
});
