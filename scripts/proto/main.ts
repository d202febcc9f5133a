/** `npm run proto`: writes the TypeScript that is generated from proto/. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { checkTogether, generate, ROOT, TARGETS } from './generate.js';

checkTogether(TARGETS);
for (const target of TARGETS) {
  const file = path.join(ROOT, target.output);
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, generate(target));
  console.log(target.output);
}
