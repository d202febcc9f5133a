/**
 * A release archive, `test/releases/VERSION.tar.gz`, records the formats of one released version, so that later builds
 * can prove that they still read them (docs/internals/formats.md#released-and-unreleased-data). It contains:
 *
 *   golden/                  the files of test/golden at that version
 *   data/                    the data directory of a node that was killed during a split
 *   encrypted/, master.key   the same directory after encryption at rest was turned on, and its key
 *   backup/                  a backup of that node
 *   archive/, archive.key    an encrypted backup with the log that followed it, and its key
 *   export.jsonl             an export of the data directory's keys
 *   NAME.json                what the release itself read from the directory NAME (`Recording`)
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { gunzipSync, gzipSync } from 'node:zlib';
import { extract, pack } from 'tar-stream';

import type { Exchange } from './contents.js';
import type { WrittenSample } from './sdk-samples.js';

/** File contents by path, with forward slashes. */
export type Files = Map<string, Buffer>;

/** A node's contents at one moment. */
export interface Recording {
  readonly keys: Exchange[];
  readonly versions: Record<string, number | null>;
  readonly sdk: readonly WrittenSample[];
  readonly definitions: Record<'rules' | 'users' | 'roles' | 'placements', object[]>;
  /** A token of the user `web`. */
  readonly login: { readonly token: string; readonly expiresAtMs: number };
}

const SUFFIX = '.tar.gz';

export const { version: CURRENT_VERSION } = JSON.parse(readFileSync('package.json', 'utf8')) as {
  version: string;
};

export function archivePath(version: string): string {
  return `test/releases/${version}${SUFFIX}`;
}

export function releasedVersions(): string[] {
  return readdirSync('test/releases')
    .filter((name) => name.endsWith(SUFFIX))
    .map((name) => name.slice(0, -SUFFIX.length));
}

export async function writeArchive(file: string, files: Files): Promise<void> {
  const archive = pack();
  for (const [name, bytes] of files) archive.entry({ name }, bytes);
  archive.finalize();
  writeFileSync(file, gzipSync(await buffer(archive), { level: 9 }));
}

export async function readArchive(file: string): Promise<Files> {
  const archive = extract();
  archive.end(gunzipSync(readFileSync(file)));
  const files: Files = new Map();
  for await (const entry of archive) files.set(entry.header.name, await buffer(entry));
  return files;
}
