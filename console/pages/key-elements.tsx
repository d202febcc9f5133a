/** Shows the elements of a list, hash, set, sorted set or stream. Fetches one page at a time with `/v1/call`. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { messageOf, sendJson } from '../data/api.js';
import { base64Of, bytesOfBase64, bytesOfText, printable } from '../data/bytes.js';
import type { Reply } from '../data/commands.js';
import { sentence, size } from '../data/format.js';
import { Empty, Notice } from '../parts/basics.js';
import { Table } from '../parts/table.js';

const PAGE_ELEMENTS_MAX = 50;
/** If the elements are large, a page has fewer of them, so that it stays near this size. */
const PAGE_BYTES = 1024 * 1024;
const SHOWN_LENGTH_MAX = 1000;

interface Page {
  readonly rows: readonly (readonly string[])[];
  /** Where the next page starts, or null on the last page. */
  readonly next: string | null;
}

interface View {
  readonly titles: readonly string[];
  /** Where the first page starts. */
  readonly start: string;
  /** The command that reads a page, without the key. */
  command(from: string, length: number): readonly [string, ...(string | number)[]];
  page(items: readonly Reply[], from: string, length: number): Page;
}

function shown({ value, valueBase64 = '' }: Partial<Reply> = {}): string {
  const bytes = value === undefined ? bytesOfBase64(valueBase64) : bytesOfText(value);
  if (bytes.length <= SHOWN_LENGTH_MAX) return printable(bytes);
  // Truncate text at a character boundary. Otherwise it would be displayed as binary data.
  const start =
    value === undefined ? bytes.subarray(0, SHOWN_LENGTH_MAX) : bytesOfText(value.slice(0, SHOWN_LENGTH_MAX));
  return start.length === bytes.length ? printable(bytes) : `${printable(start)}… (${size(bytes.length)})`;
}

function inRows(items: readonly Reply[] = [], width: number): string[][] {
  return Array.from({ length: items.length / width }, (_, row) =>
    items.slice(row * width, (row + 1) * width).map(shown),
  );
}

/** Requests one extra element to find out whether there is another page. */
function byRank(name: string, titles: string[], ...options: string[]): View {
  return {
    titles,
    start: '0',
    command: (from, length) => [name, from, Number(from) + length, ...options],
    page: (items, from, length) => ({
      rows: items
        .slice(0, length)
        .map((item, i) => [String(Number(from) + i), ...(item.items ?? [item]).map(shown)]),
      next: items.length > length ? String(Number(from) + length) : null,
    }),
  };
}

function byCursor(name: string, titles: string[]): View {
  return {
    titles,
    start: '0',
    command: (from, length) => [name, from, 'COUNT', length],
    page: ([cursor, page]) => ({
      rows: inRows(page?.items, titles.length),
      next: cursor?.value === '0' ? null : (cursor?.value ?? null),
    }),
  };
}

const VIEWS: Readonly<Record<string, View>> = {
  list: byRank('LRANGE', ['Index', 'Element']),
  zset: byRank('ZRANGE', ['Rank', 'Member', 'Score'], 'WITHSCORES'),
  hash: byCursor('HSCAN', ['Field', 'Value']),
  set: byCursor('SSCAN', ['Member']),
  stream: {
    titles: ['ID', 'Fields'],
    start: '-',
    command: (from, length) => ['XRANGE', from, '+', 'COUNT', length + 1],
    page: (items, _from, length) => ({
      rows: items.slice(0, length).map(({ items: [id, fields] = [] }) => [
        shown(id),
        inRows(fields?.items, 2)
          .map((pair) => pair.join(': '))
          .join(', '),
      ]),
      next: items[length]?.items?.[0]?.value ?? null,
    }),
  },
};

/** Columns whose text wraps. */
const WIDE_TITLES = ['Element', 'Member', 'Value', 'Fields'];

async function readPage(view: View, encodedKey: string, from: string, length: number): Promise<Page> {
  const [command, ...words] = view.command(from, length);
  const args = [bytesOfBase64(encodedKey), ...words.map((word) => bytesOfText(String(word)))];
  const response = await sendJson('POST', 'call', { command, argsBase64: args.map(base64Of) });
  return view.page(((await response.json()) as Reply).items ?? [], from, length);
}

export function Elements({
  encodedKey,
  type,
  count,
  bytes,
}: {
  encodedKey: string;
  type: string;
  count: number;
  bytes: number;
}): VNode {
  const view = VIEWS[type];
  /** The start positions of the current page and all earlier pages. */
  const [starts, setStarts] = useState([view?.start ?? '']);
  const [page, setPage] = useState<Page | string | null>(null);
  const [number, setNumber] = useState(1);
  const length = Math.max(
    1,
    Math.min(PAGE_ELEMENTS_MAX, Math.floor((PAGE_BYTES * count) / Math.max(1, bytes))),
  );
  useEffect(() => {
    let isWanted = true;
    if (view !== undefined)
      void readPage(view, encodedKey, starts.at(-1) ?? '', length)
        .catch(messageOf)
        .then((outcome) => {
          if (!isWanted) return;
          setPage(outcome);
          setNumber(starts.length);
        });
    return () => void (isWanted = false);
  }, [starts]);
  if (view === undefined) return <Empty>The console can't display keys of type {type}.</Empty>;
  if (page === null) return <Empty>Loading…</Empty>;
  const next = typeof page === 'string' ? null : page.next;
  return (
    <>
      {typeof page === 'string' ? (
        <Notice tone="bad">{sentence(page)}.</Notice>
      ) : (
        <Table
          rows={page.rows}
          keyOf={(row) => page.rows.indexOf(row)}
          pageRows={Math.max(1, page.rows.length)}
          empty="No elements on this page."
          columns={view.titles.map((title, at) => ({
            title,
            isWide: WIDE_TITLES.includes(title),
            show: (row: readonly string[]) => <span class="code">{row[at]}</span>,
          }))}
        />
      )}
      {(starts.length > 1 || next !== null) && (
        <footer class="pager">
          <span class="muted">Page {number}</span>
          <button type="button" disabled={starts.length === 1} onClick={() => setStarts(starts.slice(0, -1))}>
            Previous
          </button>
          <button
            type="button"
            disabled={next === null || number !== starts.length}
            onClick={() => next !== null && setStarts([...starts, next])}
          >
            Next
          </button>
        </footer>
      )}
    </>
  );
}
