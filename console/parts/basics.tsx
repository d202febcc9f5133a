/** Small components that all pages use. */
import type { ComponentChildren, VNode } from 'preact';

import { base64UrlOf, printable } from '../data/bytes.js';
import { NONE, sentence } from '../data/format.js';
import type { Followed } from '../data/live.js';
import { linkTo } from '../data/place.js';
import { colorOfNode } from '../data/theme.js';
import { Icon } from './icon.js';

export type Tone = 'good' | 'warning' | 'bad' | 'busy' | 'plain';

interface Parent {
  readonly children?: ComponentChildren;
}

export function Card({
  title,
  hint,
  actions,
  children,
}: Parent & { title: ComponentChildren; hint?: ComponentChildren; actions?: ComponentChildren }): VNode {
  return (
    <section class="card">
      <header>
        <div>
          <h2>{title}</h2>
          {hint && <p class="muted">{hint}</p>}
        </div>
        {actions && <div class="actions">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

export function Badge({ tone = 'plain', children }: Parent & { tone?: Tone }): VNode {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Notice({ tone, children }: Parent & { tone: Tone }): VNode {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone === 'good' ? 'good' : 'warning'} />
      <div>{children}</div>
    </div>
  );
}

/** Renders text in backticks as code. */
export function Marked({ text }: { text: string }): VNode {
  return <>{text.split('`').map((part, i) => (i % 2 === 0 ? part : <code key={i}>{part}</code>))}</>;
}

export function Empty({ children }: Parent): VNode {
  return <p class="empty">{children}</p>;
}

/** A progress bar. `share` ranges from 0 to 1. */
export function Meter({ share, label, tone = 'busy' }: { share: number; label: string; tone?: Tone }): VNode {
  const filled = Math.round(100 * Math.min(1, share || 0));
  return (
    <span class={`meter ${tone}`} role="progressbar" aria-label={label} aria-valuenow={filled}>
      <span style={{ width: `${filled}%` }} />
    </span>
  );
}

/** A node's ID and color. */
export function NodeChip({
  id,
  isDown = false,
  note = '',
}: {
  id: number;
  isDown?: boolean;
  note?: string;
}): VNode {
  if (id === 0) return <span class="muted">{NONE}</span>;
  return (
    <span class={isDown ? 'chip down' : 'chip'} title={`Node ${id}${isDown ? ' (not responding)' : ''}`}>
      <i style={{ background: colorOfNode(id) }} />
      {id}
      {note && <small>{note}</small>}
    </span>
  );
}

export function KeyLink({ bytes }: { bytes: Uint8Array }): VNode {
  return (
    <a class="code clipped" href={linkTo('keys', { key: base64UrlOf(bytes) })}>
      {printable(bytes)}
    </a>
  );
}

export function Facts({ rows }: { rows: Readonly<Record<string, ComponentChildren>> }): VNode {
  return (
    <dl class="facts">
      {Object.entries(rows).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Choice<T extends string>({
  label,
  options,
  value,
  onChange,
}: {
  label: string;
  options: readonly T[];
  value: T;
  onChange: (value: T) => void;
}): VNode {
  return (
    <div class="choice" role="group" aria-label={label}>
      {options.map((option) => (
        <button type="button" key={option} aria-pressed={option === value} onClick={() => onChange(option)}>
          {option}
        </button>
      ))}
    </div>
  );
}

/** Renders data from `useFollowed`, with a notice if the data is stale or incomplete. */
export function Loaded<T extends object>({
  from: { data, error },
  children,
}: {
  from: Followed<T>;
  children: (data: T) => ComponentChildren;
}): VNode {
  const silent = data !== undefined && 'silentNodes' in data ? (data.silentNodes as readonly number[]) : [];
  return (
    <>
      {error && (
        <Notice tone="bad">
          {sentence(error.message)}.{data && ' This is the last known state.'}
        </Notice>
      )}
      {silent.length > 0 && (
        <Notice tone="warning">
          {silent.length === 1
            ? `Node ${silent[0]} is not responding, so its`
            : `${silent.length} nodes are not responding, so their`}{' '}
          data is missing from this page.
        </Notice>
      )}
      {data === undefined ? !error && <Empty>Loading…</Empty> : children(data)}
    </>
  );
}
