/** One key: its value, where it lives, or why it is gone. Of a large value only the beginning is fetched. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { ApiError, get, may, messageOf, send, sendJson } from '../data/api.js';
import { bytesOfBase64, bytesOfText, hexDump, printable, textOf } from '../data/bytes.js';
import { duration, sentence, size, whole } from '../data/format.js';
import { linkTo } from '../data/place.js';
import { Card, Choice, Empty, Facts, NodeChip, Notice } from '../parts/basics.js';
import { act, ask, type Field } from '../parts/dialog.js';
import { Elements } from './key-elements.js';

const SHOWN_BYTES_MAX = 64 * 1024;
const HEX_BYTES_MAX = 4 * 1024;

export const TTL_FIELD: Field = {
  name: 'ttl',
  label: 'Time to live, in seconds',
  type: 'number',
  isOptional: true,
  hint: 'Leave it empty for a key that does not expire.',
};

const CAUSES: Readonly<Record<string, string>> = {
  deleted: 'It was deleted',
  expired: 'It has expired',
  evicted: 'It was evicted to free memory',
  cleared: 'Its shard was cleared',
  no_trace: 'The last changes of its shard have no trace of it, and earlier ones are not kept',
};

interface Explanation {
  readonly slot: number;
  readonly shard: number;
  readonly leader: number;
  readonly replicas: readonly number[];
  readonly stored: {
    readonly type: string;
    readonly elements: number | null;
    readonly version: number;
    readonly bytes: number;
    readonly ttlMs: number | null;
  } | null;
  readonly gone: {
    readonly cause: string;
    readonly version: number | null;
    readonly requests: readonly {
      node: number;
      user: string;
      address: string;
      protocol: string;
      command: string;
      ageMs: number;
    }[];
  } | null;
  readonly rules: readonly { readonly pattern: string; readonly rule: string }[];
  readonly notes: readonly string[];
}

interface Value {
  readonly bytes: Uint8Array;
  readonly isCut: boolean;
  readonly etag: string;
}

/** `encodedKey` is Base64 for URLs, which no browser changes. */
export function pathOf(route: 'keys' | 'explain', encodedKey: string): string {
  return `${route}/${encodeURIComponent(encodedKey.replaceAll('.', ''))}?keyEncoding=base64url`;
}

async function readValue(encodedKey: string): Promise<Value | null> {
  try {
    const response = await send(pathOf('keys', encodedKey), {
      headers: { range: `bytes=0-${SHOWN_BYTES_MAX - 1}` },
    });
    const bytes = new Uint8Array(await response.arrayBuffer());
    const wholeBytes = Number(response.headers.get('content-range')?.split('/')[1] ?? bytes.length);
    return { bytes, isCut: wholeBytes > bytes.length, etag: response.headers.get('etag') ?? '' };
  } catch (error) {
    if (error instanceof ApiError && error.code === 'NOT_FOUND') return null;
    throw error;
  }
}

async function readKey(encodedKey: string): Promise<readonly [Explanation, Value | null]> {
  const explanation = await get<Explanation>(pathOf('explain', encodedKey));
  return [explanation, explanation.stored?.type === 'string' ? await readValue(encodedKey) : null];
}

export function KeyDetails({
  encodedKey,
  changes,
  onChange,
}: {
  encodedKey: string;
  changes: number;
  onChange: () => void;
}): VNode {
  const [read, setRead] = useState<readonly [Explanation, Value | null] | string | null>(null);
  useEffect(() => {
    let isWanted = true;
    void readKey(encodedKey)
      .catch(messageOf)
      .then((outcome) => isWanted && setRead(outcome));
    return () => void (isWanted = false);
  }, [encodedKey, changes]);
  const name = printable(bytesOfBase64(encodedKey));
  const title = <span class="code">{name}</span>;
  if (read === null)
    return (
      <Card title={title}>
        <Empty>Loading…</Empty>
      </Card>
    );
  if (typeof read === 'string')
    return (
      <Card title={title}>
        <Notice tone="bad">{sentence(read)}.</Notice>
      </Card>
    );
  const [{ slot, shard, leader, replicas, stored, gone, rules, notes }, value] = read;
  return (
    <Card
      title={title}
      actions={
        stored && (
          <Actions
            encodedKey={encodedKey}
            name={name}
            value={value}
            etag={value?.etag ?? `"${stored.version}"`}
            onChange={onChange}
          />
        )
      }
    >
      {gone && (
        <Notice tone="warning">
          <b>The key is absent.</b> {CAUSES[gone.cause] ?? 'The cause is not known'}
          {gone.version !== null && `, at version ${gone.version}`}.
          {gone.requests.map(({ user, address, ageMs, command, protocol, node }, i) => (
            <p key={i}>
              User {user} from {address} asked for it {duration(ageMs)} ago ({command} by {protocol} at node{' '}
              {node}).
            </p>
          ))}
        </Notice>
      )}
      <Facts
        rows={{
          ...(stored && {
            Type: stored.type,
            ...(stored.elements !== null && { Elements: whole(stored.elements) }),
            Size: size(stored.bytes),
            'Time to live': stored.ttlMs === null ? 'none' : duration(stored.ttlMs),
            Version: whole(stored.version),
          }),
          Slot: (
            <>
              {slot}, in <a href={linkTo('shards', { shard: String(shard) })}>shard {shard}</a>
            </>
          ),
          Leader: <NodeChip id={leader} />,
          Replicas: replicas.map((id) => <NodeChip key={id} id={id} />),
          ...Object.fromEntries(rules.map(({ pattern, rule }) => [`Rule ${pattern}`, rule])),
        }}
      />
      {value && <ValueView value={value} />}
      {stored && stored.elements !== null && (
        <Elements
          key={stored.version}
          encodedKey={encodedKey}
          type={stored.type}
          count={stored.elements}
          bytes={stored.bytes}
        />
      )}
      {notes.map((note) => (
        <small key={note} class="muted">
          {sentence(note)}.
        </small>
      ))}
    </Card>
  );
}

function ValueView({ value: { bytes, isCut } }: { value: Value }): VNode {
  const text = textOf(bytes, isCut);
  const json = text === null || isCut ? null : indented(text);
  const views = {
    ...(json !== null && { JSON: json }),
    ...(text !== null && { Text: text }),
    Hex: hexDump(bytes.subarray(0, HEX_BYTES_MAX)),
  } as Record<string, string>;
  const [wanted, setWanted] = useState('');
  const view = wanted in views ? wanted : (Object.keys(views)[0] as string);
  const shownBytes = view === 'Hex' ? Math.min(bytes.length, HEX_BYTES_MAX) : bytes.length;
  return (
    <>
      <div class="spread">
        <Choice label="Form of the value" options={Object.keys(views)} value={view} onChange={setWanted} />
        {(isCut || shownBytes < bytes.length) && (
          <small class="muted">These are the first {size(shownBytes)}. Download it to get all.</small>
        )}
      </div>
      <pre class={view === 'Hex' ? 'value' : 'value wrapped'} tabIndex={0} aria-label="Value">
        {views[view]}
      </pre>
    </>
  );
}

/** Null unless the text is a JSON object or list that parsing leaves as it is; large numbers would be rounded. */
function indented(text: string): string | null {
  try {
    return /^\s*[[{]/.test(text) && !/\d{16}/.test(text) ? JSON.stringify(JSON.parse(text), null, 2) : null;
  } catch {
    return null;
  }
}

function Actions({
  encodedKey,
  name,
  value,
  etag,
  onChange,
}: {
  encodedKey: string;
  name: string;
  /** Null for a collection. */
  value: Value | null;
  etag: string;
  onChange: () => void;
}): VNode {
  const path = pathOf('keys', encodedKey);
  // A text field would change carriage returns.
  const text = value === null || value.isCut || value.bytes.includes(0x0d) ? null : textOf(value.bytes);
  const ifUnchanged = { 'if-match': etag };
  const change = async (request: Promise<unknown>, message: string): Promise<string> => {
    await request.finally(onChange);
    return message;
  };
  const download = async (): Promise<string> => {
    const href = URL.createObjectURL(await (await send(path)).blob());
    Object.assign(document.createElement('a'), {
      href,
      download: `${name.replaceAll(/\W/g, '_').slice(0, 100)}.bin`,
    }).click();
    URL.revokeObjectURL(href);
    return 'the value is downloaded';
  };
  const edit = (): void =>
    ask({
      title: 'Change the value',
      fields: [
        {
          name: 'value',
          label: 'Value',
          type: 'lines',
          value: text ?? '',
          isOptional: true,
          hint: 'It is written only if nobody has changed the key meanwhile. The time to live stays.',
        },
      ],
      confirm: 'Save',
      run: (valueOf) =>
        change(
          send(`${path}&keepTtl=true`, {
            method: 'PUT',
            headers: ifUnchanged,
            body: bytesOfText(valueOf('value')),
          }),
          'the value is written',
        ),
    });
  const expire = (): void =>
    ask({
      title: 'Change the time to live',
      fields: [TTL_FIELD],
      confirm: 'Save',
      run: (valueOf) =>
        change(
          sendJson('PATCH', path, { ttlMs: Number(valueOf('ttl')) * 1000 || null }),
          'the time to live is changed',
        ),
    });
  const remove = (): void =>
    ask({
      title: 'Delete this key?',
      body: <pre class="wrapped">{name}</pre>,
      confirm: 'Delete',
      isDangerous: true,
      run: () => change(send(path, { method: 'DELETE', headers: ifUnchanged }), 'the key is deleted'),
    });
  return (
    <>
      {text !== null && may('set') && <button onClick={edit}>Edit</button>}
      {may('pexpire') && <button onClick={expire}>Time to live</button>}
      {value && <button onClick={() => act(download)}>Download</button>}
      {may('del') && <button onClick={remove}>Delete</button>}
    </>
  );
}
