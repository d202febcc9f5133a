/** Shows and edits the elements of a list, hash, set, sorted set or stream, one page at a time. */
import { Fragment, type VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';

import { may, messageOf } from '../data/api.js';
import { bytesOfText, printableStart } from '../data/bytes.js';
import {
  addElement,
  changeElement,
  type Collection,
  type Element,
  type ElementPage,
} from '../data/collections.js';
import { sentence } from '../data/format.js';
import { viewsOf } from '../data/value-views.js';
import { Empty, Notice } from '../parts/basics.js';
import { act, ask, type Field, type Question } from '../parts/dialog.js';
import { Table, type Column } from '../parts/table.js';
import { editorOf, ValueView, type Save } from './key-value.js';

const PAGE_ELEMENTS_MAX = 50;
/** If the elements are large, a page has fewer of them, so that it stays near this size. */
const PAGE_BYTES = 1024 * 1024;
const SHOWN_BYTES_MAX = 160;
/** The columns with short values that need no viewer. */
const NARROW_TITLES = ['Index', 'ID', 'Score'];

interface ElementsProps {
  readonly keyBytes: Uint8Array;
  readonly collection: Collection;
  readonly count: number;
  readonly bytes: number;
  /** The page is read again when this changes. */
  readonly version: number;
  readonly onChange: () => void;
}

function whyDenied({ permission }: Collection): string {
  return `changes need the permissions +${permission} and +eval`;
}

/** The fields of a new element. */
export function inputFields({ inputs }: Collection): Field[] {
  return inputs.map((label) => ({
    name: label,
    label,
    isOptional: label !== 'Score',
    ...((label === 'Value' || label === 'Element') && { type: 'lines' }),
  }));
}

export function Elements(props: ElementsProps): VNode {
  const { keyBytes, collection, count, bytes, version, onChange } = props;
  /** `starts` has the start positions of the current page and all earlier pages. */
  const [wanted, setWanted] = useState({ search: '', starts: [null] as readonly (string | null)[] });
  const [read, setRead] = useState<{ readonly page: ElementPage | string; readonly number: number } | null>(
    null,
  );
  const { search, starts } = wanted;
  useEffect(() => {
    let isWanted = true;
    const length = Math.max(
      1,
      Math.min(PAGE_ELEMENTS_MAX, Math.floor((PAGE_BYTES * count) / Math.max(1, bytes))),
    );
    void collection
      .read({ key: keyBytes, search, from: starts.at(-1) ?? null, length })
      .catch(messageOf)
      .then((page) => isWanted && setRead({ page, number: starts.length }));
    return () => void (isWanted = false);
  }, [wanted, version]);
  if (read === null) return <Empty>Loading…</Empty>;
  const { page, number } = read;
  const next = typeof page === 'string' ? null : page.next;
  const add = (): void =>
    ask({
      title: `New ${collection.noun}`,
      fields: inputFields(collection),
      confirm: 'Add',
      async run(valueOf) {
        await addElement(keyBytes, collection, collection.inputs.map(valueOf)).finally(onChange);
        return `${collection.noun} added`;
      },
    });
  const whyFixed = may(collection.permission) ? collection.whyFixed : whyDenied(collection);
  return (
    <>
      <div class="spread">
        <input
          class="filter"
          placeholder={collection.searchLabel}
          aria-label={collection.searchLabel}
          spellcheck={false}
          onKeyDown={({ key, currentTarget }) =>
            key === 'Enter' && setWanted({ search: currentTarget.value, starts: [null] })
          }
        />
        {may(collection.permission) && <button onClick={add}>Add {collection.noun}</button>}
      </div>
      {whyFixed && <small class="muted">{sentence(whyFixed)}.</small>}
      {typeof page === 'string' ? (
        <Notice tone="bad">{sentence(page)}.</Notice>
      ) : (
        <Table
          rows={page.elements}
          keyOf={(element) => page.elements.indexOf(element)}
          pageRows={Math.max(1, page.elements.length)}
          empty={
            next === null
              ? 'No elements found.'
              : 'No elements found so far. The next page continues the search.'
          }
          columns={columnsOf(props)}
        />
      )}
      {(starts.length > 1 || next !== null) && (
        <footer class="pager">
          <span class="muted">Page {number}</span>
          <button
            type="button"
            disabled={starts.length === 1}
            onClick={() => setWanted({ search, starts: starts.slice(0, -1) })}
          >
            Previous
          </button>
          <button
            type="button"
            disabled={next === null || number !== starts.length}
            onClick={() => setWanted({ search, starts: [...starts, next] })}
          >
            Next
          </button>
        </footer>
      )}
    </>
  );
}

function columnsOf({ keyBytes, collection, onChange }: ElementsProps): Column<Element>[] {
  const { noun, titles, setValue, rename, remove, whyFixed } = collection;
  const [nameTitle, valueTitle] = titles;
  const labelOf = ({ name }: Element): string => `${noun} ${printableStart(name, SHOWN_BYTES_MAX)}`;
  const saveWith = (script: string | undefined, element: Element): Save | string => {
    if (script === undefined) return whyFixed ?? `to rename a ${noun}, add a new one and delete this one`;
    if (!may(collection.permission)) return whyDenied(collection);
    return (bytes, isForced) => changeElement(keyBytes, script, element, bytes, isForced).finally(onChange);
  };
  const cell = (title: string, element: Element, bytes: Uint8Array, script: string | undefined): VNode => {
    const text = printableStart(bytes, SHOWN_BYTES_MAX);
    if (NARROW_TITLES.includes(title)) return <span class="code">{text}</span>;
    const open = (): void => act(() => viewerOf(labelOf(element), bytes, saveWith(script, element), false));
    return (
      <button class="element code" title="Show all of it" onClick={open}>
        {text || <i class="muted">empty</i>}
      </button>
    );
  };
  const valueCell = (title: string, element: Element): VNode[] =>
    element.values.map((bytes, i, { length }) => (
      <Fragment key={i}>
        {cell(title, element, bytes, setValue)}
        {i < length - 1 && (i % 2 === 0 ? ': ' : <br />)}
      </Fragment>
    ));
  const edit = (element: Element): void => {
    const [bytes, script] = setValue === undefined ? [element.name, rename] : [element.values[0], setValue];
    const save = saveWith(script, element);
    if (valueTitle === 'Score' && typeof save !== 'string')
      return ask(scoreEditor(labelOf(element), element, save));
    act(() => viewerOf(labelOf(element), bytes as Uint8Array, save, true));
  };
  const confirmRemoval = (element: Element): void =>
    ask({
      title: `Delete this ${noun}?`,
      body: (
        <pre class="wrapped">
          {[element.name, ...element.values.slice(0, 2)]
            .map((bytes) => printableStart(bytes, SHOWN_BYTES_MAX))
            .join('\n')}
        </pre>
      ),
      confirm: 'Delete',
      isDangerous: true,
      async run() {
        await changeElement(keyBytes, remove, element).finally(onChange);
        return `${noun} deleted`;
      },
    });
  const actions = (element: Element): VNode => (
    <div class="actions">
      {whyFixed === undefined && (
        <button aria-label={`Edit ${labelOf(element)}`} onClick={() => edit(element)}>
          Edit
        </button>
      )}
      <button aria-label={`Delete ${labelOf(element)}`} onClick={() => confirmRemoval(element)}>
        Delete
      </button>
    </div>
  );
  const isValueWide = valueTitle !== undefined && !NARROW_TITLES.includes(valueTitle);
  return [
    {
      title: nameTitle,
      isWide: !isValueWide,
      show: (element) => cell(nameTitle, element, element.name, rename),
    },
    ...(valueTitle === undefined
      ? []
      : [
          {
            title: valueTitle,
            isWide: isValueWide,
            show: (element: Element) => valueCell(valueTitle, element),
          },
        ]),
    ...(may(collection.permission) ? [{ title: '', show: actions }] : []),
  ];
}

/** With `wantsEditor`, it skips to the editor if there is no part to choose first. */
async function viewerOf(
  name: string,
  bytes: Uint8Array,
  save: Save | string,
  wantsEditor: boolean,
): Promise<Question> {
  const value = await viewsOf(bytes);
  const [view] = value.views;
  const editor = editorOf(name, view, 0, save);
  if (wantsEditor && view.starts.length === 1 && typeof editor !== 'string') return editor;
  return { title: sentence(name), isWide: true, body: <ValueView value={value} name={name} save={save} /> };
}

function scoreEditor(name: string, { values: [score = new Uint8Array(0)] }: Element, save: Save): Question {
  const value = printableStart(score, SHOWN_BYTES_MAX);
  return {
    title: `Edit ${name}`,
    fields: [
      { name: 'score', label: 'Score', value, hint: 'To change the member itself, select it in the table.' },
    ],
    confirm: 'Save',
    async run(valueOf, isForced) {
      if (valueOf('score') === value) return 'nothing changed';
      await save(bytesOfText(valueOf('score').trim()), isForced);
      return 'score saved';
    },
  };
}
