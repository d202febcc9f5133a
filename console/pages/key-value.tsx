/** Fetches and displays a string key's value as JSON, text or hex. Values that the SDK wrote are also decoded. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';

import { decodeSdkValue, type DecodedSdkValue } from '../../src/adapters/sdk/browser.js';
import { hasEnvelope } from '../../src/foundation/cache-codec/index.js';
import { ApiError, messageOf, send } from '../data/api.js';
import { hexDump, textOf } from '../data/bytes.js';
import { duration, size } from '../data/format.js';
import { formatValue } from '../data/js-value.js';
import { Choice, Facts, Notice } from '../parts/basics.js';

const SHOWN_BYTES_MAX = 64 * 1024;
const HEX_BYTES_MAX = 4 * 1024;
/** An SDK value can only be decoded as a whole, so it is fetched in full up to this size. */
const DECODED_BYTES_MAX = 2 * 1024 * 1024;

export interface Value {
  readonly bytes: Uint8Array;
  /** True if `bytes` is only the start of the value. */
  readonly isCut: boolean;
  readonly etag: string;
  /** Set if the value is in the SDK's envelope format, and could be decoded. */
  readonly decoded?: DecodedSdkValue;
  /** The reason why a value in the envelope format couldn't be decoded. */
  readonly problem?: string;
}

/** `path` is the key's path in the HTTP API. Resolves to null if the key doesn't exist. */
export async function readValue(path: string): Promise<Value | null> {
  const start = await readBytes(path, SHOWN_BYTES_MAX);
  if (start === null || !hasEnvelope(start.bytes)) return start;
  const value = start.isCut ? await readBytes(path, DECODED_BYTES_MAX) : start;
  if (value === null) return null;
  if (value.isCut) return { ...start, problem: `it is larger than ${size(DECODED_BYTES_MAX)}` };
  return decodeSdkValue(value.bytes).then(
    (decoded) => (decoded.hasEnvelope ? { ...value, decoded } : start),
    (error: unknown) => ({ ...value, problem: messageOf(error) }),
  );
}

async function readBytes(path: string, bytesMax: number): Promise<Value | null> {
  try {
    const response = await send(path, { headers: { range: `bytes=0-${bytesMax - 1}` } });
    const bytes = new Uint8Array(await response.arrayBuffer());
    const totalBytes = Number(response.headers.get('content-range')?.split('/')[1] ?? bytes.length);
    return { bytes, isCut: totalBytes > bytes.length, etag: response.headers.get('etag') ?? '' };
  } catch (error) {
    if (error instanceof ApiError && error.code === 'NOT_FOUND') return null;
    throw error;
  }
}

export function ValueView({ value: { bytes, isCut, decoded, problem } }: { value: Value }): VNode {
  const text = textOf(bytes, isCut);
  const json = text === null || isCut ? null : indentJson(text);
  const views = {
    ...(decoded && { Decoded: describeDecoded(decoded) }),
    ...(json !== null && { JSON: json }),
    ...(text !== null && { Text: text }),
    Hex: hexDump(bytes.subarray(0, HEX_BYTES_MAX)),
  } as Record<string, string>;
  const [wanted, setWanted] = useState('');
  const view = wanted in views ? wanted : (Object.keys(views)[0] as string);
  const shownBytes = view === 'Hex' ? Math.min(bytes.length, HEX_BYTES_MAX) : bytes.length;
  return (
    <>
      {problem !== undefined && (
        <Notice tone="warning">
          This looks like an SDK value, but the console can't decode it: {problem}.
        </Notice>
      )}
      {decoded?.kind === 'value' && (
        <Facts
          rows={{
            'SDK encoding': decoded.codec + (decoded.isCompressed ? ', compressed' : ''),
            ...(decoded.versions.length > 0 && {
              'Namespace versions': decoded.versions
                .map((version, i) => (version || 'none') + (i === 0 ? ' (shown)' : ''))
                .join(', '),
            }),
            ...(decoded.tags.length > 0 && { Tags: decoded.tags.join(', ') }),
            ...(decoded.staleMs > 0 && { Stale: `in the final ${duration(decoded.staleMs)} of the TTL` }),
          }}
        />
      )}
      <div class="spread">
        <Choice label="Display format" options={Object.keys(views)} value={view} onChange={setWanted} />
        {(isCut || shownBytes < bytes.length) && (
          <small class="muted">
            Showing the first {size(shownBytes)}. Download the value to see all of it.
          </small>
        )}
      </div>
      <pre class={view === 'Hex' ? 'value' : 'value wrapped'} tabIndex={0} aria-label="Value">
        {views[view]}
      </pre>
    </>
  );
}

function describeDecoded({ kind, value }: DecodedSdkValue): string {
  if (kind === 'lease') return '(a placeholder: a client is loading this value)';
  if (kind === 'nothing') return '(a cached miss: the loader found nothing)';
  const text = formatValue(value);
  return text.length > SHOWN_BYTES_MAX ? `${text.slice(0, SHOWN_BYTES_MAX)}…` : text;
}

/** Returns null unless the text is a JSON object or array. Also returns null if parsing might round a large number. */
function indentJson(text: string): string | null {
  try {
    return /^\s*[[{]/.test(text) && !/\d{16}/.test(text) ? JSON.stringify(JSON.parse(text), null, 2) : null;
  } catch {
    return null;
  }
}
