/** The requests that read and change one key. Keys are passed in Base64url, because they can contain any bytes. */
import { equalBytes } from '../../src/foundation/base/index.js';
import { ApiError, Conflict, send, sendJson, type Failure } from './api.js';
import { base64Of, bytesOfBase64, bytesOfText } from './bytes.js';
import type { Reply } from './commands.js';

/** How often a save is tried if the key gets a new version with the same value, as when its TTL is renewed. */
const SAVES_MAX = 3;

export interface KeyInfo {
  readonly found?: boolean;
  readonly type?: string;
  readonly bytes?: number;
  readonly version?: number;
  readonly ttlMs?: number;
  readonly error?: Failure;
}

export interface StringValue {
  readonly bytes: Uint8Array;
  readonly etag: string;
}

/** Browsers would normalize a key such as `..` in a path, so it stays in Base64url. */
export function pathOf(route: 'keys' | 'explain', encodedKey: string): string {
  return `${route}/${encodeURIComponent(encodedKey.replaceAll('.', ''))}?keyEncoding=base64url`;
}

/** Doesn't read the values. */
export async function readInfos(encodedKeys: readonly string[]): Promise<KeyInfo[]> {
  const operations = encodedKeys.map((key) => ({ op: 'info', keyBase64: base64Of(bytesOfBase64(key)) }));
  return ((await (await sendJson('POST', 'batch', { operations })).json()) as { results: KeyInfo[] }).results;
}

export async function call(command: string, ...args: (string | number | Uint8Array)[]): Promise<Reply> {
  const argsBase64 = args.map((arg) => base64Of(typeof arg === 'object' ? arg : bytesOfText(String(arg))));
  return (await (await sendJson('POST', 'call', { command, argsBase64 })).json()) as Reply;
}

export async function readString(encodedKey: string): Promise<StringValue> {
  const response = await send(pathOf('keys', encodedKey));
  return { bytes: new Uint8Array(await response.arrayBuffer()), etag: response.headers.get('etag') ?? '' };
}

/** Resolves to false if the condition, which is a header, wasn't met. */
export function writeString(
  encodedKey: string,
  bytes: Uint8Array,
  query: string,
  condition: Record<string, string>,
): Promise<boolean> {
  return send(pathOf('keys', encodedKey) + query, {
    method: 'PUT',
    headers: condition,
    body: new Uint8Array(bytes),
  }).then(
    () => true,
    (error: unknown) => {
      if (error instanceof ApiError && error.code === 'CONDITION_FAILED') return false;
      throw error;
    },
  );
}

/** Keeps the TTL. Unless `isForced`, it rejects with a `Conflict` if the key no longer has the value `before`. */
export async function replaceString(
  encodedKey: string,
  before: StringValue,
  bytes: Uint8Array,
  isForced: boolean,
): Promise<void> {
  for (
    let now = before, saves = 0;
    saves < SAVES_MAX && (isForced || equalBytes(now.bytes, before.bytes));
    saves++
  ) {
    if (await writeString(encodedKey, bytes, '&keepTtl=true', { 'if-match': isForced ? '*' : now.etag }))
      return;
    now = await readString(encodedKey);
  }
  throw new Conflict();
}
