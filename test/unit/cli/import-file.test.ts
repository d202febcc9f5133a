import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { fileOf } from '../../../src/cli/commands/import-file.js';

test('a missing file fails when it is read, even if the import waits for the cluster first', async () => {
  const input = fileOf(null as never, 'no-such-file.rdb').read();
  await sleep(50);
  await expect(Array.fromAsync(input)).rejects.toMatchObject({ code: 'ENOENT' });
});
