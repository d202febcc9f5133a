/** The code that each planted bug edits exists exactly once. An unchanged build would prove nothing. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { BUGS, PLANTED_BUGS } from '../../../chaos/bugs/planted-bugs.js';
import { RECORD_EVICTIONS } from '../../../chaos/cluster/evictions.js';
import { edited } from '../../../chaos/processes/edited-build.js';
import { unknownNames } from '../../support/unknown-names.js';

it.each(BUGS)('%s', (bug) => {
  for (const edit of PLANTED_BUGS[bug].edits) {
    expect(edited(edit)).toContain(edit.to);
    expect(unknownNames(readFileSync(`dist/src/${edit.file}`, 'utf8'), edit.to)).toEqual([]);
  }
});

it('the code that reports evictions', () => {
  expect(edited(RECORD_EVICTIONS)).toContain(RECORD_EVICTIONS.to);
});
