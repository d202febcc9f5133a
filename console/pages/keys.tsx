/** Searches for keys by prefix, and shows the selected key next to the results. */
import type { VNode } from 'preact';
import { useEffect, useMemo, useRef, useState } from 'preact/hooks';

import { get, may, messageOf, send } from '../data/api.js';
import { base64UrlOf, bytesOfBase64, bytesOfText, printable } from '../data/bytes.js';
import { count, sentence } from '../data/format.js';
import { goTo, usePlace } from '../data/place.js';
import { Card, Empty, Notice } from '../parts/basics.js';
import { ask } from '../parts/dialog.js';
import { KeyDetails, pathOf, TTL_FIELD } from './key-details.js';
import { KeyTree } from './key-tree.js';

/**
 * A search pauses after `PAGE_KEYS` keys or `REQUESTS_MAX` requests, until the user asks for more. This bounds the work
 * on a large cluster.
 */
const PAGE_KEYS = 1_000;
const REQUESTS_MAX = 20;
const LISTED_MAX = 10_000;
const NAME_LENGTH_MAX = 200;
const NAME_ORDER = new Intl.Collator('en', { numeric: true });

interface ScanPage {
  readonly keys: readonly { readonly key?: string; readonly keyBase64?: string }[];
  readonly cursor: string | null;
}

interface Found {
  /** Maps each key, in Base64url, to its printable name. */
  readonly names: ReadonlyMap<string, string>;
  /** The scan's cursor. It is empty before the scan starts, and null once the scan has finished. */
  readonly cursor: string | null;
  readonly isBusy: boolean;
  readonly problem: string;
}

const NOTHING: Found = { names: new Map(), cursor: '', isBusy: true, problem: '' };

export function KeysPage(): VNode {
  const { parameters } = usePlace();
  const prefix = parameters.get('prefix') ?? '';
  const chosen = parameters.get('key');
  const [changes, setChanges] = useState(0);
  const [found, findMore] = useScan(prefix, changes);
  const keys = useMemo(
    () =>
      Array.from(found.names, ([id, name]) => ({ id, name })).sort((a, b) =>
        NAME_ORDER.compare(a.name, b.name),
      ),
    [found.names],
  );
  const input = useRef<HTMLInputElement>(null);
  const onChange = (): void => setChanges((number) => number + 1);
  const search = (event: SubmitEvent): void => {
    event.preventDefault();
    const wanted = input.current?.value ?? '';
    if (wanted === prefix) onChange();
    goTo('keys', { prefix: wanted });
  };
  const explain = (): void =>
    goTo('keys', { prefix, key: base64UrlOf(bytesOfText(input.current?.value ?? '')) });
  const create = (): void =>
    ask({
      title: 'New key',
      fields: [
        { name: 'key', label: 'Key', value: prefix },
        { name: 'value', label: 'Value', type: 'lines', isOptional: true },
        TTL_FIELD,
      ],
      confirm: 'Create',
      async run(valueOf) {
        const key = base64UrlOf(bytesOfText(valueOf('key')));
        const ttl = valueOf('ttl') && `&ttlMs=${Number(valueOf('ttl')) * 1000}`;
        await send(pathOf('keys', key) + ttl, {
          method: 'PUT',
          headers: { 'if-none-match': '*' },
          body: bytesOfText(valueOf('value')),
        });
        goTo('keys', { prefix, key });
        onChange();
        return 'key created';
      },
    });

  return (
    <>
      <form class="search" role="search" onSubmit={search}>
        <input
          ref={input}
          key={prefix}
          type="search"
          defaultValue={prefix}
          placeholder="Prefix or key"
          aria-label="Prefix or key"
          spellcheck={false}
        />
        <button class="primary">Search</button>
        <button
          type="button"
          onClick={explain}
          title="Open this exact key, or find out why it no longer exists"
        >
          Explain
        </button>
        {may('set') && (
          <button type="button" onClick={create}>
            New key
          </button>
        )}
      </form>
      <div class="split">
        <Card
          title={`${count(found.names.size, 'key')}${found.cursor === null ? '' : ' so far'}`}
          hint={
            found.cursor !== null &&
            found.names.size >= LISTED_MAX &&
            'To see other keys, search for a longer prefix.'
          }
          actions={
            found.cursor !== null &&
            found.names.size < LISTED_MAX && (
              <button disabled={found.isBusy} onClick={findMore}>
                {found.isBusy ? 'Searching…' : 'Load more'}
              </button>
            )
          }
        >
          {found.problem && <Notice tone="bad">{sentence(found.problem)}.</Notice>}
          {found.names.size === 0 && found.cursor === null && <Empty>No keys found.</Empty>}
          {keys.length > 0 && (
            <KeyTree
              key={`${changes} ${prefix}`}
              keys={keys}
              prefix={prefix}
              selected={chosen}
              isComplete={found.cursor === null}
            />
          )}
        </Card>
        {chosen === null ? (
          <Card title="No key selected">
            <Empty>Select a key to see its value, TTL and shard.</Empty>
          </Card>
        ) : (
          <KeyDetails key={chosen} encodedKey={chosen} changes={changes} onChange={onChange} />
        )}
      </div>
    </>
  );
}

/**
 * Scans for keys, and starts over when `prefix` or the counter `changes` gets a new value. The returned function loads
 * more keys.
 */
function useScan(prefix: string, changes: number): [Found, () => void] {
  const [found, setFound] = useState(NOTHING);
  const newest = useRef(0);
  const scan = async (from: Found): Promise<void> => {
    const own = ++newest.current;
    const names = new Map(from.names);
    let { cursor } = from;
    let problem = '';
    setFound({ ...from, isBusy: true });
    try {
      for (
        let i = 0;
        i < REQUESTS_MAX &&
        cursor !== null &&
        names.size < from.names.size + PAGE_KEYS &&
        own === newest.current;
        i++
      ) {
        const page: ScanPage = await get(
          `keys?${new URLSearchParams({ prefix, count: String(PAGE_KEYS), ...(cursor && { cursor }) })}`,
        );
        for (const { key, keyBase64 = '' } of page.keys) {
          const bytes = key === undefined ? bytesOfBase64(keyBase64) : bytesOfText(key);
          names.set(base64UrlOf(bytes), printable(bytes).slice(0, NAME_LENGTH_MAX));
        }
        cursor = page.cursor;
      }
    } catch (error) {
      problem = messageOf(error);
    }
    if (own === newest.current) setFound({ names, cursor, isBusy: false, problem });
  };
  useEffect(() => {
    void scan(NOTHING);
    return () => void newest.current++;
  }, [prefix, changes]);
  return [found, () => void scan(found)];
}
