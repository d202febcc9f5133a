/**
 * The audit log files, such as `admin.jsonl`. A full file is rotated to `.1`, the previous `.1` to `.2`, and so on,
 * replacing the oldest. The file is reopened for each batch of lines, so other programs can safely move it.
 */
import { mkdir, open, rename, stat } from 'node:fs/promises';
import path from 'node:path';
import type { AuditFiles, AuditLine } from '../../foundation/ports/index.js';

export interface AuditFileOptions {
  readonly directory: string;
  readonly fileBytesMax: number;
  /** The number of rotated files to keep for each audit log. */
  readonly filesKept: number;
}

export function createAuditFiles(options: AuditFileOptions): AuditFiles {
  /** Files that may end in the middle of a line, because a write failed. */
  const torn = new Set<string>();
  return {
    append(name, lines, done) {
      const text = (torn.delete(name) ? '\n' : '') + lines.map(format).join('');
      append(path.join(options.directory, `${name}.jsonl`), text, name === 'admin', options).then(
        () => done(null),
        (error: Error) => {
          torn.add(name);
          done(error);
        },
      );
    },
  };
}

function format({ wallMs, fields }: AuditLine): string {
  return `${JSON.stringify({ time: new Date(wallMs).toISOString(), ...fields })}\n`;
}

async function append(
  file: string,
  text: string,
  isSynced: boolean,
  options: AuditFileOptions,
): Promise<void> {
  const size = (await stat(file).catch(ignoring('ENOENT')))?.size ?? 0;
  // Not recursive, so that a deleted data directory isn't recreated.
  if (size === 0) await mkdir(options.directory, { mode: 0o700 }).catch(ignoring('EEXIST'));
  else if (size + Buffer.byteLength(text) > options.fileBytesMax) await rotate(file, options.filesKept);
  const handle = await open(file, 'a', 0o600);
  try {
    await handle.appendFile(text);
    if (isSynced) await handle.datasync();
  } finally {
    await handle.close();
  }
}

async function rotate(file: string, filesKept: number): Promise<void> {
  for (let age = filesKept; age > 0; age--) {
    await rename(age === 1 ? file : `${file}.${age - 1}`, `${file}.${age}`).catch(ignoring('ENOENT'));
  }
}

function ignoring(code: string): (error: NodeJS.ErrnoException) => undefined {
  return (error) => {
    if (error.code !== code) throw error;
    return undefined;
  };
}
