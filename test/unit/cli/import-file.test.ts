import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { expect, test } from 'vitest';

import { fileOf } from '../../../src/cli/commands/import-file.js';

test("a file is opened only when it is read, so that an error can't arrive while the import waits for the cluster", async () => {
  using directory = mkdtempDisposableSync(path.join(tmpdir(), 'quorate-import-file-'));
  const name = path.join(directory.path, 'dump.rdb');
  const file = fileOf(null as never, name);
  const early = file.read();
  await expect(text(file.read())).rejects.toMatchObject({ code: 'ENOENT' });
  writeFileSync(name, 'data');
  expect(await text(early)).toBe('data');
});
