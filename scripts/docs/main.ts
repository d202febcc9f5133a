/** `npm run docs`: writes the files that are generated from the code. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { MADE_FILES } from './generated-files.js';

const root = path.resolve(import.meta.dirname, '..', '..');
for (const [file, make] of Object.entries(MADE_FILES)) {
  mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
  writeFileSync(path.join(root, file), make());
  console.log(file);
}
