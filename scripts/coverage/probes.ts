/** The files of a coverage run, and the instrumented sources that the bundlers get in place of src/. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import type { Range } from 'istanbul-lib-coverage';

export const DIRECTORY = path.resolve('build/coverage');
export const HITS_FILE = path.join(DIRECTORY, 'hits');
export const SOURCES_FILE = path.join(DIRECTORY, 'sources.json');
const RECORDER = path.resolve('scripts/coverage/hits.ts');

export interface Source {
  readonly file: string;
  readonly hash: string;
  /** TypeScript with the original line numbers, and with `$probe(N)` before statement N. */
  readonly code: string;
  readonly statements: readonly Range[];
  /** The position of the first statement in HITS_FILE. */
  readonly offset: number;
}

export function readSources(): Source[] {
  return JSON.parse(readFileSync(SOURCES_FILE, 'utf8')) as Source[];
}

/** Returns each file's code. Statements that are already covered get no probe, so they run at full speed. */
export function sourcesWithProbes(): Map<string, string> {
  const hits = readFileSync(HITS_FILE);
  return new Map(
    readSources().map(({ file, code, offset }) => {
      const probed = code.replaceAll(/\$probe\((\d+)\)([,;])/g, (_, index: string, separator: string) => {
        const at = offset + Number(index);
        return hits[at] === 1 ? '' : `$hits[${at}] === 1 || $hit(${at})${separator}`;
      });
      return [
        file,
        probed.replace(/^(#!.*\n)?/, `$1import { $hit, $hits } from ${JSON.stringify(RECORDER)};`),
      ];
    }),
  );
}
