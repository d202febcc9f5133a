/** Shows and edits the bytes of a string or of a collection's element, in the formats of data/value-views.ts. */
import type { ComponentChildren, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { DecodedSdkValue } from '../../src/adapters/sdk/browser.js';
import { bytesOfText, indexOfBytes } from '../data/bytes.js';
import { duration, whole } from '../data/format.js';
import { partOf, withPart, type View, type Views } from '../data/value-views.js';
import { Choice, Facts, Notice } from '../parts/basics.js';
import { ask, type Question } from '../parts/dialog.js';

/** Stores a new value. Unless `isForced`, it rejects with a `Conflict` if another client has changed the value. */
export type Save = (bytes: Uint8Array, isForced: boolean) => Promise<void>;

interface ValueProps {
  readonly value: Views;
  /** Names the value in the editor's title. */
  readonly name: string;
  /** A string says why the value can't be edited. */
  readonly save: Save | string;
  readonly children?: ComponentChildren;
}

/** The dialog that edits one part of a view, or the reason why it can't be edited. */
export function editorOf(name: string, view: View, part: number, save: Save | string): Question | string {
  const { store, starts } = view;
  if (typeof save === 'string') return save;
  if (typeof store === 'string') return store;
  const bytes = partOf(view, part);
  const { write, hint } = view.notation(bytes);
  const text = write(bytes);
  return {
    title: `Edit ${name}`,
    isWide: true,
    fields: [
      {
        name: 'value',
        label:
          starts.length === 1
            ? view.name
            : `${view.name}, part ${whole(part + 1)} of ${whole(starts.length)}`,
        type: 'lines',
        value: text,
        isOptional: true,
        hint: `${hint} The TTL stays the same.`,
      },
    ],
    confirm: 'Save',
    async run(valueOf, isForced) {
      if (valueOf('value') === text) return 'nothing changed';
      await save(await store(withPart(view, part, valueOf('value'))), isForced);
      return 'value saved';
    },
  };
}

export function ValueView({ value: { views, decoded, problem }, name, save, children }: ValueProps): VNode {
  const [wanted, setWanted] = useState('');
  const [place, setPlace] = useState<Place>({ part: 0 });
  const view = views.find((each) => each.name === wanted) ?? views[0];
  const part = Math.min(place.part, view.starts.length - 1);
  const editor = editorOf(name, view, part, save);
  const choose = (format: string): void => {
    setWanted(format);
    setPlace({ part: 0 });
  };
  return (
    <>
      {problem !== undefined && (
        <Notice tone="warning">
          This looks like an SDK value, but the console can't decode it: {problem}.
        </Notice>
      )}
      {decoded?.kind === 'value' && <SdkFacts decoded={decoded} />}
      <div class="spread">
        <Choice
          label="Display format"
          options={views.map((each) => each.name)}
          value={view.name}
          onChange={choose}
        />
        <div class="actions">
          {children}
          {typeof editor !== 'string' && (
            <button type="button" onClick={() => ask(editor)}>
              Edit
            </button>
          )}
        </div>
      </div>
      {typeof editor === 'string' && <small class="muted">You can't edit this here: {editor}.</small>}
      <Part view={view} place={place.view === view ? place : { part }} />
      {view.starts.length > 1 && <PartPicker key={view.name} view={view} part={part} onChange={setPlace} />}
    </>
  );
}

interface Place {
  readonly part: number;
  /** The view that was searched, and the range of its bytes that was found. */
  readonly view?: View;
  readonly found?: readonly [start: number, end: number];
}

function Part({ view, place: { part, found } }: { view: View; place: Place }): VNode {
  const element = useRef<HTMLPreElement>(null);
  useLayoutEffect(() => {
    element.current?.scrollTo(0, 0);
    element.current?.querySelector('mark')?.scrollIntoView({ block: 'center' });
  }, [view.name, part, found]);
  const isHex = view.name === 'Hex';
  const [start = 0, end = view.bytes.length] = view.starts.slice(part, part + 2);
  const [markStart = end, markEnd = end] = found ?? [];
  // A hex dump is marked by whole rows.
  const step = isHex ? 16 : 1;
  const [from, to] = [
    markStart - (found ? markStart % step : 0),
    Math.min(end, Math.ceil(markEnd / step) * step),
  ];
  const show = (first: number, last: number): string => view.show(view.bytes.subarray(first, last), first);
  return (
    <pre ref={element} class={isHex ? 'value' : 'value wrapped'} tabIndex={0} aria-label="Value">
      {show(start, from)}
      {found && <mark>{show(from, to)}</mark>}
      {show(to, end)}
    </pre>
  );
}

/** The browser's own search only covers the part that is shown. */
function PartPicker({
  view,
  part,
  onChange,
}: {
  view: View;
  part: number;
  onChange: (place: Place) => void;
}): VNode {
  const { bytes, starts } = view;
  const lastFound = useRef(-1);
  const [isMissing, setMissing] = useState(false);
  const findNext = (text: string): void => {
    const wanted = bytesOfText(text);
    const next = indexOfBytes(bytes, wanted, lastFound.current + 1);
    const at = (lastFound.current = next < 0 ? indexOfBytes(bytes, wanted, 0) : next);
    setMissing(at < 0);
    if (at >= 0)
      onChange({ view, part: starts.findLastIndex((start) => start <= at), found: [at, at + wanted.length] });
  };
  return (
    <footer class="pager">
      <input
        placeholder="Find in all parts"
        aria-label="Find in all parts"
        spellcheck={false}
        onInput={() => (lastFound.current = -1)}
        onKeyDown={(event) => {
          if (event.key !== 'Enter') return;
          event.preventDefault();
          if (event.currentTarget.value !== '') findNext(event.currentTarget.value);
        }}
      />
      <span class="muted" role="status">
        {isMissing && 'Not found'}
      </span>
      <label class="muted">
        Part{' '}
        <input
          type="number"
          min={1}
          max={starts.length}
          value={part + 1}
          onChange={({ currentTarget }) =>
            currentTarget.reportValidity() && onChange({ part: Math.max(0, Number(currentTarget.value) - 1) })
          }
        />{' '}
        of {whole(starts.length)}
      </label>
      <button type="button" disabled={part === 0} onClick={() => onChange({ part: part - 1 })}>
        Previous
      </button>
      <button
        type="button"
        disabled={part === starts.length - 1}
        onClick={() => onChange({ part: part + 1 })}
      >
        Next
      </button>
    </footer>
  );
}

function SdkFacts({ decoded }: { decoded: DecodedSdkValue }): VNode {
  return (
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
  );
}
