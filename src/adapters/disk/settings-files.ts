/**
 * Reads the settings files: quorate.yaml, and `settings.json` in the data directory. `settings.json` stores the
 * flags, some of which a later start remembers (foundation/settings/stored-flags.ts).
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import {
  dataDirectoryOf,
  hasStoredSettings,
  loadSettings,
  type LoadResult,
  type SettingName,
  type SettingsText,
} from '../../foundation/settings/index.js';
import { textOfFile, whyUnusable } from '../../foundation/base/text-files/index.js';
import { makeDirectory, writeFiles } from '../platform/index.js';
import { describeDenied } from './node-files.js';

const DEFAULT_CONFIG = 'quorate.yaml';
const STORED_NAME = 'settings.json';

export interface SettingsRequest {
  readonly flags: ReadonlyMap<SettingName, string>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /**
   * The path of the configuration file, which must exist. If null, `QUORATE_CONFIG` names the file. Without that
   * variable, quorate.yaml in the current directory is used if it exists.
   */
  readonly configPath: string | null;
  /** See `SettingsSources`. */
  readonly isOffline?: boolean;
}

export function readSettings(request: SettingsRequest): LoadResult {
  const { flags, environment, isOffline = false } = request;
  try {
    const configPath = request.configPath ?? environment['QUORATE_CONFIG'] ?? null;
    const file = readText(configPath ?? DEFAULT_CONFIG);
    if (!file && configPath !== null) {
      return { ok: false, reason: 'usage', problems: [`--config: ${configPath} doesn't exist`] };
    }
    const given = { flags, environment, file, resolvePath: (...paths: string[]) => path.resolve(...paths) };
    const directory = dataDirectoryOf(given);
    const stored = hasStoredSettings(given) ? readStored(directory) : null;
    if (typeof stored === 'string') return { ok: false, reason: 'rejected', problems: [stored] };
    return loadSettings({ ...given, stored, isOffline });
  } catch (error) {
    return { ok: false, reason: 'usage', problems: [error instanceof Error ? error.message : String(error)] };
  }
}

/** Writes `settings.json` atomically. Called once the node has verified that it can use this data directory. */
export function storeSettings(directory: string, text: string): void {
  makeDirectory(directory);
  const file = path.join(directory, STORED_NAME);
  if (readText(file)?.text !== text) writeFiles({ file, content: text });
}

/** Returns the stored settings, or a string that explains why this process can't read them. */
function readStored(directory: string): SettingsText | string | null {
  try {
    return readText(path.join(directory, STORED_NAME));
  } catch (error) {
    return describeDenied(directory) ?? whyUnusable(error);
  }
}

function readText(file: string): SettingsText | null {
  try {
    return { name: file, text: textOfFile(readFileSync(file)) };
  } catch (error) {
    if (isMissing(error)) return null;
    throw new Error(`can't read ${file}: ${whyUnusable(error)}`, { cause: error });
  }
}

function isMissing(error: unknown): boolean {
  const code = error instanceof Error && 'code' in error ? error.code : '';
  return code === 'ENOENT' || code === 'ENOTDIR';
}
