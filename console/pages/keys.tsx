/** Searches for keys by prefix or pattern, and shows the selected key next to the results. */
import type { VNode } from 'preact';
import { useEffect, useMemo, useRef, useState } from 'preact/hooks';

import { get, may, messageOf } from '../data/api.js';
import { base64UrlOf, bytesOfBase64, bytesOfText, printable } from '../data/bytes.js';
import { keysText, sentence } from '../data/format.js';
import { isPattern, searchForPrefix, searchOf } from '../data/key-pattern.js';
import { goTo, linkTo, usePlace } from '../data/place.js';
import { Card, Empty, Notice } from '../parts/basics.js';
import { KeyDetails } from './key-details.js';
import { askForNewKey } from './key-dialogs.js';
import { KeyTree } from './key-tree.js';

/**
 * A search pauses after `PAGE_KEYS` keys or `REQUESTS_MAX` requests, until the user asks for more. This bounds the work
 * on a large cluster.
 */
const PAGE_KEYS = 1_000;
const REQUESTS_MAX = 100;
/** If a pattern matches few of the keys with its prefix, each request fetches this many. */
const SPARSE_PAGE_KEYS = 10_000;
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
  const search = parameters.get('search') ?? searchForPrefix(parameters.get('prefix') ?? '');
  const { prefix } = searchOf(search);
  const chosen = parameters.get('key');
  const [changes, setChanges] = useState(0);
  const [scans, setScans] = useState(0);
  const [found, findMore] = useScan(search, scans);
  const keys = useMemo(
    () =>
      Array.from(found.names, ([id, name]) => ({ id, name })).sort((a, b) =>
        NAME_ORDER.compare(a.name, b.name),
      ),
    [found.names],
  );
  const input = useRef<HTMLInputElement>(null);
  const onChange = (): void => setChanges((number) => number + 1);
  const startOver = (): void => {
    setScans((number) => number + 1);
    onChange();
  };
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const wanted = input.current?.value ?? '';
    if (wanted === search) startOver();
    goTo('keys', { search: wanted });
  };
  const explain = (): void =>
    goTo('keys', { search, key: base64UrlOf(bytesOfText(input.current?.value ?? '')) });
  const create = (): void =>
    askForNewKey(prefix, (key) => {
      goTo('keys', { search, key });
      startOver();
    });

  return (
    <>
      <form class="search" role="search" onSubmit={submit}>
        <input
          ref={input}
          key={search}
          type="search"
          defaultValue={search}
          placeholder="A key, a prefix, or a pattern such as user:*:cart"
          aria-label="Key, prefix or pattern"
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
          title={`${keysText(found.names.size)}${found.cursor === null ? '' : ' so far'}`}
          hint={
            found.cursor !== null && found.names.size >= LISTED_MAX && 'To see other keys, narrow the search.'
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
          {found.names.size === 0 && found.cursor === null && (
            <Empty>
              No keys found.{' '}
              {isPattern(search) && search.includes('[') && (
                <a href={linkTo('keys', { search: searchForPrefix(search) })}>
                  Search for this text as a prefix
                </a>
              )}
            </Empty>
          )}
          {keys.length > 0 && (
            <KeyTree
              key={`${scans} ${search}`}
              keys={keys}
              search={search}
              changes={changes}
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
 * Scans for keys, and starts over when `search` or the counter `scans` gets a new value. The returned function loads
 * more keys.
 */
function useScan(search: string, scans: number): [Found, () => void] {
  const [found, setFound] = useState(NOTHING);
  const newest = useRef(0);
  const scan = async (from: Found): Promise<void> => {
    const own = ++newest.current;
    const names = new Map(from.names);
    const { prefix, matches } = searchOf(search);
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
        const count = String(
          isPattern(search) && names.size - from.names.size < i * 100 ? SPARSE_PAGE_KEYS : PAGE_KEYS,
        );
        const page: ScanPage = await get(
          `keys?${new URLSearchParams({ prefix, count, ...(cursor && { cursor }) })}`,
        );
        for (const { key, keyBase64 = '' } of page.keys) {
          const bytes = key === undefined ? bytesOfBase64(keyBase64) : bytesOfText(key);
          if (matches(bytes)) names.set(base64UrlOf(bytes), printable(bytes).slice(0, NAME_LENGTH_MAX));
        }
        cursor = page.cursor;
        if (own === newest.current) setFound({ names: new Map(names), cursor, isBusy: true, problem });
      }
    } catch (error) {
      problem = messageOf(error);
    }
    if (own === newest.current) setFound({ names, cursor, isBusy: false, problem });
  };
  useEffect(() => {
    void scan(NOTHING);
    return () => void newest.current++;
  }, [search, scans]);
  return [found, () => void scan(found)];
}
