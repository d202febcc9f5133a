/** Reads the master keys for encryption at rest from a file or a command. No message ever includes their text. */
import { exec } from 'node:child_process';
import { createReadStream } from 'node:fs';
import { realpath } from 'node:fs/promises';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';

import type { Encryption } from '../../foundation/ports/index.js';
import { ENCRYPTION_KEY, type NodeSettings } from '../../foundation/settings/index.js';
import { textOfFile, whyUnusable } from '../../foundation/base/text-files/index.js';
import { aesGcm } from './aes-gcm.js';

const COMMAND_MS_MAX = 30_000;
const TEXT_BYTES_MAX = 64 * 1024;
const SHOWN_CHARACTERS_MAX = 500;

/** Returns undefined if encryption is off. Reading the keys fails with the code `KEY_UNAVAILABLE` or `INVALID_KEY`. */
export function encryptionOf({
  encryption: { keyFile, keyCommand },
  data,
}: Pick<NodeSettings, 'encryption' | 'data'>): Encryption | undefined {
  if (keyFile === '' && keyCommand === '') return undefined;
  const read = async (): Promise<Uint8Array[]> =>
    keyFile === ''
      ? parseKeys(await outputOf(keyCommand), 'the output of encryption.keyCommand')
      : parseKeys(await contentOf(keyFile, data), `encryption.keyFile (${keyFile})`);
  return {
    cipher: aesGcm,
    readKeys: (done) =>
      void read().then(
        (keys) => setImmediate(done, null, keys),
        (error: Error) => setImmediate(done, error, []),
      ),
  };
}

async function contentOf(file: string, dataDirectory: string): Promise<Uint8Array> {
  const resolve = (name: string): Promise<string> => realpath(name).catch(() => path.resolve(name));
  if ((await resolve(file)).startsWith((await resolve(dataDirectory)) + path.sep))
    throw keyError(
      'INVALID_KEY',
      `encryption.keyFile (${file}) is in the data directory that it should protect`,
    );
  return buffer(createReadStream(file, { end: TEXT_BYTES_MAX })).catch((error: Error) => {
    throw keyError('KEY_UNAVAILABLE', `can't read encryption.keyFile (${file}): ${whyUnusable(error)}`);
  });
}

function outputOf(command: string): Promise<Uint8Array> {
  const limits = { timeout: COMMAND_MS_MAX, killSignal: 'SIGKILL', maxBuffer: TEXT_BYTES_MAX } as const;
  return new Promise((resolve, reject) => {
    const child = exec(
      command,
      { ...limits, encoding: 'buffer', windowsHide: true },
      (error, output, errors) => {
        if (error === null) return resolve(output);
        const how = error.killed
          ? `didn't finish in ${COMMAND_MS_MAX / 1000} seconds`
          : `failed (${String(error.code ?? error.signal)})`;
        const said = errors
          .toString()
          .replace(new RegExp(ENCRYPTION_KEY, 'g'), '[key]')
          .trim()
          .slice(-SHOWN_CHARACTERS_MAX);
        reject(keyError('KEY_UNAVAILABLE', `encryption.keyCommand ${how}${said && `: ${said}`}`));
      },
    );
    child.stdin?.end();
  });
}

function linesOf(bytes: Uint8Array, source: string): string[] {
  try {
    return textOfFile(bytes).split('\n');
  } catch (error) {
    throw keyError('INVALID_KEY', `can't read ${source}: ${whyUnusable(error)}`);
  }
}

function parseKeys(bytes: Uint8Array, source: string): Uint8Array[] {
  const keys = linesOf(bytes, source).flatMap((whole, i) => {
    const line = whole.replace(/#.*/s, '').trim();
    if (line === '') return [];
    if (ENCRYPTION_KEY.exec(line)?.[0] === line)
      return [Buffer.from(line, line.endsWith('=') ? 'base64' : 'hex')];
    throw keyError('INVALID_KEY', `line ${i + 1} of ${source} isn't 32 bytes in hexadecimal or base64`);
  });
  // A pipeline whose first command fails prints nothing, and still succeeds.
  if (keys.length === 0) throw keyError('KEY_UNAVAILABLE', `${source} is empty, or has only comments`);
  return keys;
}

function keyError(code: 'KEY_UNAVAILABLE' | 'INVALID_KEY', message: string): Error {
  return Object.assign(new Error(message), { code });
}
