/**
 * Makes a cluster read-only, and writable again (docs/design/copies.md#read-only-clusters). A read-only cluster may
 * still have one writer: the CLI command that is copying data into it, such as `quorate follow`. Each change is a
 * compare-and-set on the `readOnly` setting, so two commands never silently undo each other's change.
 */
import { randomInt } from 'node:crypto';

import { QuorateError } from '../../foundation/base/errors/index.js';
import type { BulkClient } from '../../client/index.js';
import { parseReadOnly, readOnlyText, type ReadOnlySetting } from '../../foundation/settings/index.js';
import type { AdminClient } from '../cluster.js';

const NAME = 'readOnly';
const PROGRESS = 'readOnly.copiedUpTo';
const OFF = 'off';
const POLL_MS = 50;
const WRITER_MAX = 2 ** 48 - 1;

/** Returns null if the cluster is writable. */
export async function readOnlyOf(admin: AdminClient): Promise<ReadOnlySetting | null> {
  const { settings } = await admin.call('config', { action: 'get', name: NAME, value: '' });
  return parseReadOnly(settings[0]?.value ?? OFF);
}

/**
 * Generates a writer token. While the `readOnly` setting contains the token, the cluster accepts only writes that carry
 * it (`BulkClient.write`).
 */
export function randomWriterToken(): number {
  return randomInt(1, WRITER_MAX);
}

/**
 * Stores the setting. Once this resolves, no shard applies writes from clients or from an earlier writer. `seen` is
 * what `readOnlyOf` returned. Rejects with REJECTED if the setting has changed since then.
 */
export async function becomeWriter(
  admin: AdminClient,
  bulk: BulkClient,
  seen: ReadOnlySetting | null,
  setting: ReadOnlySetting,
): Promise<void> {
  await replace(admin, seen, setting);
  while ((await bulk.hasWriter(setting.writer)).includes(false)) {
    if ((await readOnlyOf(admin))?.writer !== setting.writer) throw changedMeanwhile();
    await admin.ports.sleep(POLL_MS);
  }
}

/**
 * Resolves once no shard applies the previous writer's writes anymore. Rejects with the same errors as `becomeWriter`.
 */
export async function makeWritable(
  admin: AdminClient,
  bulk: BulkClient,
  seen: ReadOnlySetting,
): Promise<void> {
  await replace(admin, seen, null);
  while (seen.writer !== 0 && (await bulk.hasWriter(seen.writer)).includes(true))
    await admin.ports.sleep(POLL_MS);
}

/**
 * This cluster has all changes that were made in the source of the copy up to the returned time, in milliseconds since
 * the epoch. Returns 0 if there is no complete copy yet.
 */
export async function copiedUpToOf(admin: AdminClient): Promise<number> {
  const { settings } = await admin.call('config', { action: 'get', name: PROGRESS, value: '' });
  return Number(settings[0]?.value) || 0;
}

export async function setCopiedUpTo(admin: AdminClient, timeMs: number): Promise<void> {
  const value = timeMs === 0 ? OFF : String(timeMs);
  await admin.call('config', { action: 'set', name: PROGRESS, value });
}

/**
 * The notes that `quorate follow` and `quorate promote` store in the cluster
 * (docs/design/copies.md#promotion).
 */
type CopyNote = 'problems' | 'check' | 'followed' | 'history';

/** Returns null if the note isn't set. */
export async function copyNoteOf(admin: AdminClient, note: CopyNote): Promise<string | null> {
  const { settings } = await admin.call('config', { action: 'get', name: `${NAME}.${note}`, value: '' });
  const value = settings[0]?.value ?? OFF;
  return value === OFF ? null : value;
}

/** With `expected`, nothing changes unless the note still has that text. */
export async function setCopyNote(
  admin: AdminClient,
  note: CopyNote,
  text: string | null,
  expected?: string,
): Promise<void> {
  const value = text?.replace(/[^ -~]/g, '?').replace(/(?<=^.{1000}).+/, '...') ?? OFF;
  const condition = expected === undefined ? {} : { expected };
  await admin.call('config', { action: 'set', name: `${NAME}.${note}`, value, ...condition });
}

async function replace(
  admin: AdminClient,
  seen: ReadOnlySetting | null,
  wanted: ReadOnlySetting | null,
): Promise<void> {
  const [expected, value] = [textOf(seen), textOf(wanted)];
  const { settings } = await admin.call('config', { action: 'set', name: NAME, value, expected });
  if (settings[0]?.value !== value) throw changedMeanwhile();
}

function textOf(setting: ReadOnlySetting | null): string {
  return setting === null ? OFF : readOnlyText(setting);
}

function changedMeanwhile(): QuorateError {
  return new QuorateError('REJECTED', 'another command changed the readOnly setting at the same time', {
    next: '`quorate status` shows whether the cluster is read-only, and why',
  });
}

/** Null for the time 0, which stands for no complete copy. */
export function isoTimeOf(wallMs: number): string | null {
  return wallMs === 0 ? null : new Date(wallMs).toISOString();
}
