/** Modal dialogs, and toast messages that report an action's result. Only one dialog is open at a time. */
import type { ComponentChildren, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import { Conflict, messageOf } from '../data/api.js';
import { Cell, useCell } from '../data/cell.js';
import { sentence } from '../data/format.js';
import { refresh } from '../data/live.js';
import { Notice, type Tone } from './basics.js';

const TOAST_MS = 6_000;

type ValueOf = (name: string) => string;

export interface Field {
  readonly name: string;
  readonly label: string;
  readonly value?: string;
  readonly hint?: string;
  readonly type?: 'password' | 'number' | 'lines';
  readonly options?: readonly { readonly value: string; readonly label: string }[];
  readonly isOptional?: boolean;
  /** Called when another one of `options` is chosen. */
  readonly onChange?: (valueOf: ValueOf) => void;
}

export interface Question {
  readonly title: string;
  readonly body?: ComponentChildren;
  readonly fields?: readonly Field[];
  /** The confirm button's label. Without it, the dialog only displays information. */
  readonly confirm?: string;
  readonly isDangerous?: boolean;
  readonly isWide?: boolean;
  /**
   * Resolves to a success message (which may be empty) or to the next dialog. If it rejects, the dialog stays open and
   * shows the error. After a `Conflict`, the dialog offers to run it with `isForced`.
   */
  readonly run?: (valueOf: ValueOf, isForced: boolean) => Promise<string | Question>;
}

const open = new Cell<{ readonly question: Question; readonly number: number } | null>(null);
const toast = new Cell<{ readonly text: string; readonly tone: Tone } | null>(null);
let asked = 0;
let toastTimer = 0;

export function ask(question: Question): void {
  open.value = { question, number: asked++ };
}

export function closeDialog(): void {
  open.value = null;
}

/** Runs an action that needs no confirmation. */
export function act(work: () => Promise<string | Question>): void {
  work().then(conclude, (error: unknown) => showToast(messageOf(error), 'bad'));
}

function conclude(outcome: string | Question): void {
  refresh();
  if (typeof outcome !== 'string') return ask(outcome);
  closeDialog();
  if (outcome !== '') showToast(outcome, 'good');
}

function showToast(text: string, tone: Tone): void {
  toast.value = { text: sentence(text), tone };
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (toast.value = null), TOAST_MS);
}

export function Overlays(): VNode {
  const dialog = useCell(open);
  const message = useCell(toast);
  return (
    <>
      {dialog && <Dialog key={dialog.number} question={dialog.question} />}
      <div class="toast" aria-live="polite">
        {message && <Notice tone={message.tone}>{message.text}</Notice>}
      </div>
    </>
  );
}

function Dialog({
  question: { title, body, fields = [], confirm, isDangerous, isWide, run },
}: {
  question: Question;
}): VNode {
  const element = useRef<HTMLDialogElement>(null);
  const [problem, setProblem] = useState('');
  const [isConflict, setConflict] = useState(false);
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    return () => dialog?.close(); // restores the focus
  }, []);
  const submit = (form: HTMLFormElement | null, isForced: boolean): void => {
    if (run === undefined) return;
    setBusy(true);
    run(valuesOf(form), isForced).then(conclude, (error: unknown) => {
      setProblem(sentence(messageOf(error)));
      setConflict(error instanceof Conflict);
      setBusy(false);
    });
  };
  return (
    <dialog ref={element} class={isWide ? 'large' : ''} aria-labelledby="question" onCancel={closeDialog}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          submit(event.currentTarget, false);
        }}
      >
        <h2 id="question">{title}</h2>
        {body}
        {fields.map((field) => (
          <Input key={field.name} {...field} />
        ))}
        {problem && <Notice tone="bad">{problem}</Notice>}
        <footer class="actions">
          <button type="button" onClick={closeDialog} autofocus={fields.length === 0}>
            {confirm ? 'Cancel' : 'Close'}
          </button>
          {isConflict && (
            <button
              type="button"
              disabled={isBusy}
              onClick={({ currentTarget }) => submit(currentTarget.form, true)}
            >
              Overwrite their change
            </button>
          )}
          {confirm && (
            <button class={isDangerous ? 'primary danger' : 'primary'} disabled={isBusy}>
              {isBusy ? 'Working…' : confirm}
            </button>
          )}
        </footer>
      </form>
    </dialog>
  );
}

function valuesOf(form: HTMLFormElement | null): ValueOf {
  const values = new FormData(form ?? undefined);
  return (name) => String(values.get(name) ?? '');
}

function Input({ name, label, value = '', hint, type, options, isOptional = false, onChange }: Field): VNode {
  const common = { name, defaultValue: value, required: !isOptional, spellcheck: false };
  return (
    <label class="field">
      <span>{label}</span>
      {options ? (
        <select
          name={name}
          required={!isOptional}
          onChange={({ currentTarget }) => onChange?.(valuesOf(currentTarget.form))}
        >
          {options.map((option) => (
            <option key={option.value} value={option.value} selected={option.value === value}>
              {option.label}
            </option>
          ))}
        </select>
      ) : type === 'lines' ? (
        <textarea {...common} rows={8} />
      ) : type === 'password' ? (
        <input {...common} type="password" autocomplete="new-password" />
      ) : type === 'number' ? (
        <input {...common} type="number" min={1} />
      ) : (
        <input {...common} autocomplete="off" />
      )}
      {hint && <small class="muted">{hint}</small>}
    </label>
  );
}
