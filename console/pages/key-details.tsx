/** Shows a key's value and location, or why the key no longer exists. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { get, may, messageOf, send, sendJson } from '../data/api.js';
import { bytesOfBase64, bytesOfText, printable, textOf } from '../data/bytes.js';
import { duration, sentence, size, whole } from '../data/format.js';
import { linkTo } from '../data/place.js';
import { Card, Empty, Facts, NodeChip, Notice } from '../parts/basics.js';
import { act, ask, type Field } from '../parts/dialog.js';
import { Elements } from './key-elements.js';
import { readValue, ValueView, type Value } from './key-value.js';

export const TTL_FIELD: Field = {
  name: 'ttl',
  label: 'TTL in seconds',
  type: 'number',
  isOptional: true,
  hint: 'Leave empty if the key should never expire.',
};

const CAUSES: Readonly<Record<string, string>> = {
  deleted: 'It was deleted',
  expired: 'It expired',
  evicted: 'It was evicted to free memory',
  cleared: 'Its shard was cleared',
  no_trace: "It doesn't appear in its shard's recent changes, and older changes aren't kept",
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

/** `encodedKey` is Base64url, because browsers would normalize a key such as `..` in a path. */
export function pathOf(route: 'keys' | 'explain', encodedKey: string): string {
  return `${route}/${encodeURIComponent(encodedKey.replaceAll('.', ''))}?keyEncoding=base64url`;
}

async function readKey(encodedKey: string): Promise<readonly [Explanation, Value | null]> {
  const explanation = await get<Explanation>(pathOf('explain', encodedKey));
  return [
    explanation,
    explanation.stored?.type === 'string' ? await readValue(pathOf('keys', encodedKey)) : null,
  ];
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
          <b>This key doesn't exist.</b> {CAUSES[gone.cause] ?? 'The reason is unknown'}
          {gone.version !== null && ` at version ${gone.version}`}.
          {gone.requests.map(({ user, address, ageMs, command, protocol, node }, i) => (
            <p key={i}>
              User {user} at {address} requested the deletion {duration(ageMs)} ago ({command} over {protocol}{' '}
              on node {node}).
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
            TTL: stored.ttlMs === null ? 'none' : duration(stored.ttlMs),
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

function Actions({
  encodedKey,
  name,
  value,
  etag,
  onChange,
}: {
  encodedKey: string;
  name: string;
  /** The key's value, or null if the key holds a collection. */
  value: Value | null;
  etag: string;
  onChange: () => void;
}): VNode {
  const path = pathOf('keys', encodedKey);
  // A text area would normalize carriage returns, so such values can't be edited.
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
    return 'value downloaded';
  };
  const edit = (): void =>
    ask({
      title: 'Edit value',
      fields: [
        {
          name: 'value',
          label: 'Value',
          type: 'lines',
          value: text ?? '',
          isOptional: true,
          hint: 'Saving fails if someone else has changed the key in the meantime. The TTL stays the same.',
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
          'value saved',
        ),
    });
  const expire = (): void =>
    ask({
      title: 'Change TTL',
      fields: [TTL_FIELD],
      confirm: 'Save',
      run: (valueOf) =>
        change(sendJson('PATCH', path, { ttlMs: Number(valueOf('ttl')) * 1000 || null }), 'TTL changed'),
    });
  const remove = (): void =>
    ask({
      title: 'Delete this key?',
      body: <pre class="wrapped">{name}</pre>,
      confirm: 'Delete',
      isDangerous: true,
      run: () => change(send(path, { method: 'DELETE', headers: ifUnchanged }), 'key deleted'),
    });
  return (
    <>
      {text !== null && may('set') && <button onClick={edit}>Edit</button>}
      {may('pexpire') && <button onClick={expire}>Change TTL</button>}
      {value && <button onClick={() => act(download)}>Download</button>}
      {may('del') && <button onClick={remove}>Delete</button>}
    </>
  );
}
