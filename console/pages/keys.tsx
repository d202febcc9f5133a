/** Finds keys by their prefix. The chosen one is shown beside the list. */
import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import { get, may, messageOf, send } from '../data/api.js';
import { base64UrlOf, bytesOfBase64, bytesOfText, printable } from '../data/bytes.js';
import { count, sentence } from '../data/format.js';
import { goTo, linkTo, usePlace } from '../data/place.js';
import { Card, Empty, Notice } from '../parts/basics.js';
import { ask } from '../parts/dialog.js';
import { KeyDetails, pathOf, TTL_FIELD } from './key-details.js';

const PAGE_KEYS = 100;
const LISTED_MAX = 2_000;
/** Requests of one search. After so many without enough keys, the user says whether to go on. */
const REQUESTS_MAX = 20;
const NAME_LENGTH_MAX = 200;

interface ScanPage {
  readonly keys: readonly { readonly key?: string; readonly keyBase64?: string }[];
  readonly cursor: string | null;
}

interface Found {
  /** The printable names, by the keys in Base64 for URLs. */
  readonly names: ReadonlyMap<string, string>;
  /** Empty at the beginning, and null at the end. */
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
      title: 'A new key',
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
        return 'the key is written';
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
          placeholder="A prefix, or a whole key"
          aria-label="A prefix, or a whole key"
          spellcheck={false}
        />
        <button class="primary">Search</button>
        <button type="button" onClick={explain} title="Show this very key, or why it is gone">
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
          actions={
            found.cursor !== null &&
            found.names.size < LISTED_MAX && (
              <button disabled={found.isBusy} onClick={findMore}>
                {found.isBusy ? 'Searching…' : 'Find more'}
              </button>
            )
          }
        >
          {found.problem && <Notice tone="bad">{sentence(found.problem)}.</Notice>}
          {found.names.size === 0 && found.cursor === null && <Empty>No key begins with this.</Empty>}
          <ul class="keys">
            {[...found.names]
              .sort(([, a], [, b]) => (a < b ? -1 : 1))
              .map(([key, name]) => (
                <li key={key}>
                  <a class="code" href={linkTo('keys', { prefix, key })} aria-current={key === chosen}>
                    {name || '(the empty key)'}
                  </a>
                </li>
              ))}
          </ul>
        </Card>
        {chosen === null ? (
          <Card title="No key is chosen">
            <Empty>Choose a key to see its value, its time to live and where it lives.</Empty>
          </Card>
        ) : (
          <KeyDetails key={chosen} encodedKey={chosen} changes={changes} onChange={onChange} />
        )}
      </div>
    </>
  );
}

/** Searches anew when the prefix or `changes` differs. The function finds further keys. */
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
          `keys?${new URLSearchParams({ prefix, ...(cursor && { cursor }) })}`,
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
