/** A sortable, filterable table. It renders one page at a time, so it stays fast with thousands of rows. */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';

import { whole } from '../data/format.js';
import { Empty } from './basics.js';

export interface Column<T> {
  readonly title: string;
  /** The value used for sorting and filtering. It is also displayed, unless `show` or `format` is set. */
  readonly value?: (row: T) => string | number | null | undefined;
  readonly show?: (row: T) => ComponentChildren;
  /** Formats a numeric column, which is right-aligned. */
  readonly format?: (value: number | null | undefined) => string;
  /** The column takes up the remaining width, and its text wraps. */
  readonly isWide?: boolean;
}

interface Props<T> {
  readonly rows: readonly T[];
  readonly columns: readonly Column<T>[];
  readonly keyOf: (row: T) => string | number;
  readonly empty: string;
  /** The filter field's label. Without it, the table has no filter. */
  readonly filter?: string;
  /** What the filter field contains at first. A row must have all its words, and `|` separates alternatives in a word. */
  readonly initialWords?: string;
  readonly pageRows?: number;
}

export function Table<T>({
  rows,
  columns,
  keyOf,
  empty,
  filter,
  initialWords = '',
  pageRows = 50,
}: Props<T>): VNode {
  const [words, setWords] = useState(initialWords);
  const [order, setOrder] = useState({ title: '', sign: 1 });
  const [wantedPage, setPage] = useState(0);
  const wanted = words.toLowerCase().split(' ');
  const found = rows.filter((row) => {
    const text =
      words === ''
        ? ''
        : columns
            .map(({ value, format }) => (format ? '' : value?.(row)))
            .join(' ')
            .toLowerCase();
    return wanted.every((word) => word.split('|').some((alternative) => text.includes(alternative)));
  });
  const sortedBy = columns.find(({ title }) => title === order.title)?.value;
  if (sortedBy) found.sort((a, b) => order.sign * compare(sortedBy(a) ?? -1, sortedBy(b) ?? -1));
  const pages = Math.ceil(found.length / pageRows);
  const page = Math.max(0, Math.min(wantedPage, pages - 1));
  const classOf = ({ format, isWide }: Column<T>): string => (format ? 'number' : isWide ? 'wide' : '');
  const sortBy = ({ title, format }: Column<T>): void =>
    setOrder({ title, sign: order.title === title ? -order.sign : format ? -1 : 1 });

  return (
    <>
      {filter && rows.length > 0 && (
        <input
          class="filter"
          type="search"
          placeholder={filter}
          aria-label={filter}
          onInput={(event) => setWords(event.currentTarget.value)}
          value={words}
        />
      )}
      {found.length === 0 ? (
        <Empty>{rows.length === 0 ? empty : 'No rows match the filter.'}</Empty>
      ) : (
        <div class="table">
          <table>
            <thead>
              <tr>
                {columns.map((column) => (
                  <th
                    key={column.title}
                    class={classOf(column)}
                    aria-sort={
                      order.title !== column.title || !column.value
                        ? undefined
                        : order.sign > 0
                          ? 'ascending'
                          : 'descending'
                    }
                  >
                    {column.value ? (
                      <button type="button" onClick={() => sortBy(column)}>
                        {column.title}
                      </button>
                    ) : (
                      column.title
                    )}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {found.slice(page * pageRows, (page + 1) * pageRows).map((row) => (
                <tr key={keyOf(row)}>
                  {columns.map((column) => (
                    <td key={column.title} class={classOf(column)} data-title={column.title}>
                      {cellOf(column, row)}
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
      {pages > 1 && (
        <footer class="pager">
          <span class="muted">
            {whole(page * pageRows + 1)} to {whole(Math.min(found.length, (page + 1) * pageRows))} of{' '}
            {whole(found.length)}
          </span>
          <button type="button" disabled={page === 0} onClick={() => setPage(page - 1)}>
            Previous
          </button>
          <button type="button" disabled={page === pages - 1} onClick={() => setPage(page + 1)}>
            Next
          </button>
        </footer>
      )}
    </>
  );
}

function cellOf<T>({ show, format, value }: Column<T>, row: T): ComponentChildren {
  if (show) return show(row);
  return format ? format(value?.(row) as number | undefined) : value?.(row);
}

function compare(a: string | number, b: string | number): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
