/** One backup in a target, chosen for reading: its manifest, its key, and the checks of its files. */
import { QuorateError } from '../../base/errors/index.js';
import { KNOWN_VERSIONS } from '../../base/index.js';
import { META_BACKUP, type MetaBackup } from '../../ports/index.js';
import { readSecret } from '../../cli/runtime/security/secrets.js';
import { joinChunks } from './chunk-reader.js';
import { BackupKey, SECRET_LENGTH_MIN } from './encryption.js';
import { ofNewerProgram, TargetError } from './errors.js';
import { isSignedBy, manifestName, type BackupFile, type Manifest } from './manifest.js';
import { decoding } from './shard-content.js';
import { unfinishedIds, type Catalogue, type Target } from './target.js';

const MAKE_KEY = 'name a file with a random key in one line; `openssl rand -hex 32 > backup.key` makes one';

/** The secret in the file of `--key-file`; null without one. */
export function readKeyFile(file: string | undefined): string | null {
  if (file === undefined) return null;
  let secret: string;
  try {
    secret = readSecret(file);
  } catch (error) {
    throw QuorateError.is(error) ? new TargetError(error.code, error.message, MAKE_KEY) : error;
  }
  // Bytes that are no text would all be read as the same character.
  if (secret.length >= SECRET_LENGTH_MIN && !secret.includes('\ufffd')) return secret;
  const what = `the key in ${file} is no text of at least ${SECRET_LENGTH_MIN} characters`;
  throw new TargetError('INVALID_ARGUMENT', what, MAKE_KEY);
}

/**
 * The manifest with this id; without one, the newest. A newest manifest that is damaged is an error, since an older backup must not
 * take its place unnoticed.
 */
export function chooseManifest(
  target: Target,
  catalogue: Catalogue,
  id: string | undefined,
  printNote: (line: string) => void,
): Manifest {
  const { manifests, unreadable } = catalogue;
  const wanted = id ?? [...manifests.map((each) => each.id), ...unreadable.keys()].sort().at(-1) ?? '';
  const problem = unreadable.get(wanted);
  if (problem !== undefined) throw problem;
  const manifest = manifests.find((each) => each.id === wanted);
  const unfinished = unfinishedIds(catalogue);
  if (manifest === undefined) {
    const next = `quorate backup list ${target.name} shows what is there`;
    const without = id === undefined ? unfinished.at(-1) : unfinished.find((each) => each === id);
    if (without !== undefined)
      throw new TargetError('BAD_BACKUP', `backup ${without} is unfinished: it has no manifest`, next);
    const what = id === undefined ? 'no backup' : `no backup ${id}`;
    throw new TargetError('INVALID_ARGUMENT', `there is ${what} in ${target.name}`, next);
  }
  for (const newer of unfinished.filter((each) => id === undefined && each > wanted))
    printNote(`the newer backup ${newer} is unfinished: it has no manifest`);
  if (manifest.clusterVersion <= KNOWN_VERSIONS.max) return manifest;
  const what = `is of cluster version ${manifest.clusterVersion}, and this program knows up to ${KNOWN_VERSIONS.max}`;
  throw ofNewerProgram(manifestName(wanted), what);
}

/** Null for a backup that is not encrypted. With a secret the backup has to be encrypted: else anyone could have put it there. */
export function keyFor(manifest: Manifest, secret: string | null): BackupKey | null {
  const { id, encryption } = manifest;
  if (encryption === undefined) {
    if (secret === null) return null;
    const next = 'if you trust it, leave out --key-file and QUORATE_BACKUP_KEY_FILE';
    throw new TargetError('REFUSED', `a key was given, but backup ${id} is not encrypted`, next);
  }
  const next = 'name the file with the key that it was made with: --key-file FILE';
  if (secret === null) throw new TargetError('REFUSED', `backup ${id} is encrypted`, next);
  const key = new BackupKey(secret, encryption.salt);
  if (isSignedBy(manifest, key)) return key;
  throw new TargetError('REFUSED', `the key does not fit backup ${id}, or its manifest was changed`, next);
}

/** Reads a file to its end, which checks it. `onBytes` is told of the progress. */
export async function checkFile(
  target: Target,
  file: BackupFile,
  key: BackupKey | null,
  onBytes: (bytes: number) => void,
): Promise<void> {
  for await (const chunk of target.read(file, key)) onBytes(chunk.length);
}

export async function readMeta(
  target: Target,
  { meta }: Manifest,
  key: BackupKey | null,
): Promise<MetaBackup> {
  const bytes = await joinChunks(target.read(meta.file, key));
  return decoding(meta.file.name, () => META_BACKUP.decode(bytes));
}
