/** Only the platform adapter may check which operating system this is, or use something that only some systems have. */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { sourceFiles, type CheckResult } from './tree.js';

const ADAPTER = 'src/adapters/platform/';
const SYSTEM_SPECIFIC = [
  /\b(process|os)\.platform\b/,
  /\bplatform\b[^;]*(from 'node:(os|process)'|= process;)/,
  /(?<![\w.])\/proc\b/,
  /(?<![\w.])\/sys\b/,
  /\.O_(DSYNC|SYNC|DIRECT|DIRECTORY)\b/,
  /\bdetached: true/,
  /'HOME'|\.HOME\b|\bHOME:/,
];

export function checkPlatform(tree: string): CheckResult {
  const files = sourceFiles(tree).filter((file) => !file.startsWith(ADAPTER));
  const problems = files.flatMap((file) =>
    readFileSync(path.join(tree, file), 'utf8')
      .split('\n')
      .flatMap((line, i) =>
        SYSTEM_SPECIFIC.flatMap((pattern) => pattern.exec(line)?.[0] ?? []).map(
          (found) => `${file}:${i + 1}: ${found} belongs in ${ADAPTER}`,
        ),
      ),
  );
  return { files: files.length, problems };
}
