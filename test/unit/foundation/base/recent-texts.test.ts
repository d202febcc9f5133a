/** The cache of repeated strings. */
import { expect, test } from 'vitest';

import { encodeUtf8, RecentTexts } from '../../../../src/foundation/base/index.js';

test('strings that share a slot are told apart', () => {
  const recent = new RecentTexts(3);
  for (const text of ['\0\0\0', 'abc', 'abd', 'abd', 'abc', '\0\0x', '\0\0\0'])
    expect(recent.decode(encodeUtf8(`-${text}-`), 1)).toBe(text);
});
