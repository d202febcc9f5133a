/**
 * Exports one consistent moment of the cluster as an RDB file for Redis or Valkey. It takes a temporary backup, and
 * converts it one shard at a time (docs/design/copies.md#exports).
 */
import { closeSync, createReadStream, openSync, writeSync } from 'node:fs';
import path from 'node:path';

import {
  elementsOfPiece,
  QuorateError,
  type CollectionType,
  type Element,
} from '../foundation/base/index.js';
import { plainBytesOfValue } from '../replication/codec/index.js';
import { Crc64, RdbWriter, UnrepresentableValue, type Dialect } from '../shard/rdb/index.js';
import { typeNameOf, type Item } from '../shard/store/index.js';
import { isCollection, piecesOf } from './backups/key-selection.js';
import { withTemporaryBackup, type BackedUpKey, type TemporaryBackup } from './backups/temporary-backup.js';
import { lineOf } from './bytes-text.js';
import type { AdminClient } from './cluster.js';
import type { ExportOptions } from './export.js';
import type { OnProgress } from './progress.js';

export interface RdbExportOptions extends ExportOptions {
  readonly dialect: Dialect;
}

export interface RdbExportResult {
  readonly keys: number;
  /** The size of the file. */
  readonly bytes: number;
  readonly libraries: number;
  /** The moment that the file captures. */
  readonly cutMs: number;
  readonly rdbVersion: number;
  /** The oldest server that can load the file, such as `Redis 7.0`. */
  readonly oldestServer: string;
}

/** `options.write` is called only once all keys are converted, so a rejected export has no output. */
export function exportRdb(
  admin: AdminClient,
  options: RdbExportOptions,
  onProgress: OnProgress,
): Promise<RdbExportResult> {
  return withTemporaryBackup(admin, options, onProgress, (backup) => convert(backup, options));
}

async function convert(backup: TemporaryBackup, options: RdbExportOptions): Promise<RdbExportResult> {
  const { libraries, cutMs, signal } = backup;
  const bodyPath = path.join(backup.directory, 'body');
  const body = openSync(bodyPath, 'w', 0o600);
  const writer = new RdbWriter(options.dialect, (bytes, position) => {
    for (let at = 0; at < bytes.length;) at += writeSync(body, bytes, at, bytes.length - at, position + at);
  });
  let format: ReturnType<RdbWriter['finish']>;
  try {
    writer.addLibraries(libraries);
    await backup.readKeys((key) => addKey(writer, key));
    format = writer.finish();
  } finally {
    closeSync(body);
  }

  const { header, ...release } = format;
  const checksum = new Uint8Array(8);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    const crc = new Crc64().add(header);
    yield header;
    for await (const chunk of createReadStream(bodyPath, {
      highWaterMark: 256 * 1024,
      signal,
    }) as AsyncIterable<Buffer>) {
      crc.add(chunk);
      yield chunk;
    }
    crc.writeTo(checksum, 0);
    yield checksum;
  }
  await options.write(chunks(), signal);
  const bytes = header.length + writer.bodyBytes + checksum.length;
  return { keys: writer.keys, bytes, libraries: libraries.length, cutMs, ...release };
}

function addKey(
  writer: RdbWriter,
  { database, key, expiresAtMs, value, shiftMs, timeMs }: BackedUpKey,
): void {
  const entry = { database, key, expiresAtMs };
  try {
    if (isCollection(value))
      writer.addCollection(
        entry,
        typeNameOf(value.type) as CollectionType,
        elementsOf(value, shiftMs),
        timeMs,
      );
    else writer.addString(entry, plainBytesOfValue(value));
  } catch (error) {
    if (!(error instanceof UnrepresentableValue)) throw error;
    const what = `the key ${lineOf(key)} in database ${database} can't be exported: ${error.message}`;
    throw new QuorateError('REJECTED', what, {
      next: 'nothing was written; change or delete the key, then run the command again',
    });
  }
}

function* elementsOf(item: Item, shiftMs: number): Generator<Element, void> {
  for (const { value } of piecesOf(item, shiftMs)) yield* elementsOfPiece(value);
}
