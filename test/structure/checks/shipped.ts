/** Code that ships imports nothing from `test/` or `scripts/`, so the package and the image are built without the tests. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

import type { CheckResult } from './tree.js';

const SHIPPED = ['src', 'chaos', 'console'];
const RELATIVE_IMPORT = /\b(?:from |import |import\()'(\.[^']*)'/g;

export function checkShipped(tree: string): CheckResult {
  const files = SHIPPED.filter((directory) => existsSync(path.join(tree, directory)))
    .flatMap((directory) =>
      readdirSync(path.join(tree, directory), { recursive: true, encoding: 'utf8' }).map(
        (name) => `${directory}/${name.replaceAll(path.sep, '/')}`,
      ),
    )
    .filter((file) => /\.tsx?$/.test(file));
  const problems = files.flatMap((file) =>
    [...readFileSync(path.join(tree, file), 'utf8').matchAll(RELATIVE_IMPORT)]
      .map(([, name = '']) => path.posix.join(path.posix.dirname(file), name))
      .filter((target) => /^(test|scripts)\//.test(target))
      .map((target) => `${file} imports ${target}`),
  );
  return { files: files.length, problems };
}
