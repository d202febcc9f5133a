/** Says why a key doesn't exist, or why the SDK doesn't return its value. */
import type { VNode } from 'preact';

import { duration } from '../data/format.js';
import { Notice } from '../parts/basics.js';

const CAUSES: Readonly<Record<string, string>> = {
  deleted: 'It was deleted',
  expired: 'It expired',
  evicted: 'It was evicted to free memory',
  cleared: 'Its shard was cleared',
  no_trace: "It doesn't appear in its shard's recent changes, and older changes aren't kept",
};

export interface Gone {
  readonly cause: string;
  readonly ageMs: number | null;
  readonly version: number | null;
  readonly requests: readonly {
    node: number;
    user: string;
    address: string;
    protocol: string;
    command: string;
    ageMs: number;
  }[];
}

export interface Tag {
  readonly name: string;
  readonly state: 'valid' | 'soft' | 'hard';
  /** What happened to the key that tracks the tag. */
  readonly gone: Gone | null;
}

export function GoneNotice({ gone }: { gone: Gone }): VNode {
  return (
    <Notice tone="warning">
      <b>This key doesn't exist.</b> <Cause gone={gone} />
    </Notice>
  );
}

/** A hard invalidation makes the soft ones irrelevant. */
export function InvalidationNotices({ tags }: { tags: readonly Tag[] | null }): VNode {
  if (tags === null)
    return <Notice tone="warning">This value may have been invalidated. Its tags couldn't be read.</Notice>;
  const isHard = tags.some(({ state }) => state === 'hard');
  const invalidated = tags.filter(({ state }) => state === (isHard ? 'hard' : 'soft'));
  return (
    <>
      {invalidated.map(({ name, state, gone }) => (
        <Notice key={name} tone="warning">
          <b>
            This value was invalidated ({state}) by the tag <span class="code">{name}</span>.
          </b>{' '}
          {isHard
            ? "It is still stored, but isn't returned to applications."
            : 'getOrLoad returns it while it loads a new value.'}
          {gone && (
            <div>
              The key that tracks this tag: <Cause gone={gone} />
            </div>
          )}
        </Notice>
      ))}
    </>
  );
}

function Cause({ gone: { cause, version, ageMs, requests } }: { gone: Gone }): VNode {
  return (
    <>
      {CAUSES[cause] ?? 'The reason is unknown'}
      {ageMs !== null && ` ${duration(ageMs)} ago`}
      {version !== null && ` at version ${version}`}.
      {requests.map(({ user, address, ageMs, command, protocol, node }, i) => (
        <p key={i}>
          User {user} at {address} requested the deletion {duration(ageMs)} ago ({command} over {protocol} on
          node {node}).
        </p>
      ))}
    </>
  );
}
