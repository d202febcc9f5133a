/** Shows a key's value and location, or why the key no longer exists. */
import type { VNode } from 'preact';
import { useRef, useState } from 'preact/hooks';

import { MARKER_PREFIX } from '../../src/foundation/base/index.js';
import { ApiError, get, may, messageOf } from '../data/api.js';
import { base64Of, bytesOfBase64, bytesOfText, printable } from '../data/bytes.js';
import { COLLECTIONS } from '../data/collections.js';
import { duration, sentence, size, whole } from '../data/format.js';
import {
  pathOf,
  readInfos,
  readString,
  replaceString,
  type KeyInfo,
  type StringValue,
} from '../data/key-api.js';
import { linkTo } from '../data/place.js';
import { useRepeated } from '../data/repeat.js';
import { viewsOf, type Views } from '../data/value-views.js';
import { Card, Empty, Facts, NodeChip, Notice } from '../parts/basics.js';
import { askForFile, askForTtl, askToDelete } from './key-dialogs.js';
import { Elements } from './key-elements.js';
import { GoneNotice, InvalidationNotices, type Gone, type Tag } from './key-notices.js';
import { ValueView, type Save } from './key-value.js';

const CHECK_MS = 2_000;
/** If a larger string changes, it is only read again on request. */
const RELOADED_BYTES_MAX = 256 * 1024;

interface Explanation {
  readonly slot: number;
  readonly shard: number;
  readonly leader: number;
  readonly replicas: readonly number[];
  readonly stored: {
    readonly type: string;
    readonly elements: number | null;
    readonly version: number;
    readonly bytes: number;
  } | null;
  readonly gone: Gone | null;
  /** Null if they couldn't be read. */
  readonly tags: readonly Tag[] | null;
  readonly rules: readonly { readonly pattern: string; readonly rule: string }[];
  readonly notes: readonly string[];
}

interface Contents {
  readonly explanation: Explanation;
  /** A string key's value, or the reason why it couldn't be read. */
  readonly value: (StringValue & Views) | string | null;
  /** The versions that the keys which track the value's tags had before `explanation` was read, if they are known. */
  readonly tagVersions?: string;
}

interface Shown {
  readonly contents?: Contents;
  /** The latest check, which may be newer than `contents`. */
  readonly info?: KeyInfo;
  readonly isOutdated?: boolean;
  readonly problem?: string;
}

const explain = (encodedKey: string): Promise<Explanation> => get(pathOf('explain', encodedKey));

async function readContents(encodedKey: string): Promise<Contents> {
  const explanation = await explain(encodedKey);
  if (explanation.stored?.type !== 'string') return { explanation, value: null };
  const value = await readString(encodedKey).then(
    async (read) => ({ ...read, ...(await viewsOf(read.bytes)) }),
    messageOf,
  );
  return { explanation, value };
}

/** Invalidating a tag doesn't change the keys that have it. Explaining a key counts as using it, so it isn't done on every check. */
async function withCurrentTags(encodedKey: string, contents: Contents): Promise<Contents> {
  const { explanation } = contents;
  const markers = (explanation.tags ?? []).map(({ name }) => base64Of(bytesOfText(MARKER_PREFIX + name)));
  if (markers.length === 0) return contents;
  const tagVersions = (await readInfos(markers)).map(({ version }) => version).join();
  if (tagVersions === contents.tagVersions) return contents;
  const { stored, tags, notes } = await explain(encodedKey);
  if (stored?.version !== explanation.stored?.version) return contents;
  return { ...contents, explanation: { ...explanation, tags, notes }, tagVersions };
}

/** Reads the key, and reads it again once it has changed or `changes` has. `onGone` is called if it disappears. */
function useKey(encodedKey: string, changes: number, onGone: () => void): Shown {
  const [shown, setShown] = useState<Shown>({});
  const last = useRef<{ readonly contents: Contents; readonly changes: number } | null>(null);
  const check = async (): Promise<Shown & { readonly contents: Contents }> => {
    const [info = {}] = await readInfos([encodedKey]);
    if (info.error) throw new ApiError(info.error.code, info.error.message);
    const contents = last.current?.changes === changes ? last.current.contents : null;
    if (contents !== null) {
      const isOutdated = info.version !== contents.explanation.stored?.version;
      if (!isOutdated) return { contents: await withCurrentTags(encodedKey, contents), info };
      if (info.type === 'string' && (info.bytes ?? 0) > RELOADED_BYTES_MAX && contents.value !== null)
        return { contents, info, isOutdated };
    }
    return { contents: await readContents(encodedKey), info };
  };
  useRepeated(
    async (isWanted) => {
      const outcome = await check().catch((error: unknown) => {
        if (isWanted()) setShown((before) => ({ ...before, problem: messageOf(error) }));
        throw error;
      });
      if (!isWanted()) return;
      const { contents } = outcome;
      if (last.current?.contents.explanation.stored && !contents.explanation.stored) onGone();
      last.current = { contents, changes };
      setShown(outcome);
    },
    CHECK_MS,
    [encodedKey, changes],
  );
  return shown;
}

export function KeyDetails({
  encodedKey,
  changes,
  onChange,
}: {
  encodedKey: string;
  changes: number;
  onChange: () => void;
}): VNode {
  const { contents, info, isOutdated, problem } = useKey(encodedKey, changes, onChange);
  const keyBytes = bytesOfBase64(encodedKey);
  const name = printable(keyBytes);
  const title = <span class="code">{name}</span>;
  const readAgain = (
    <button class="link" onClick={onChange}>
      Read it again
    </button>
  );
  const failure = problem !== undefined && (
    <Notice tone="bad">
      {sentence(problem)}.{contents && ' This is the last known state.'}
    </Notice>
  );
  if (contents === undefined) return <Card title={title}>{failure || <Empty>Loading…</Empty>}</Card>;
  const { explanation, value } = contents;
  const { slot, shard, leader, replicas, stored, gone, tags, rules, notes } = explanation;
  const collection = COLLECTIONS[stored?.type ?? ''];
  return (
    <Card
      title={title}
      actions={
        stored && (
          <>
            {may('pexpire') && (
              <button onClick={() => askForTtl(encodedKey, info?.ttlMs, onChange)}>Change TTL</button>
            )}
            {may('del') && <button onClick={() => askToDelete(encodedKey, name, onChange)}>Delete</button>}
          </>
        )
      }
    >
      {failure}
      {isOutdated && <Notice tone="warning">This key has changed since it was read. {readAgain}</Notice>}
      {gone && <GoneNotice gone={gone} />}
      <InvalidationNotices tags={tags} />
      <Facts
        rows={{
          ...(stored && {
            Type: stored.type,
            ...(stored.elements !== null && { Elements: whole(stored.elements) }),
            Size: size(stored.bytes),
            TTL: info?.ttlMs === undefined ? 'none' : duration(info.ttlMs),
            Version: whole(stored.version),
          }),
          Slot: (
            <>
              {slot}, in <a href={linkTo('shards', { shard: String(shard) })}>shard {shard}</a>
            </>
          ),
          Leader: <NodeChip id={leader} />,
          Replicas: replicas.map((id) => <NodeChip key={id} id={id} />),
          ...Object.fromEntries(rules.map(({ pattern, rule }) => [`Rule ${pattern}`, rule])),
        }}
      />
      {typeof value === 'string' ? (
        <Notice tone="bad">
          The value can't be read: {value}. {readAgain}
        </Notice>
      ) : (
        value && <StringView encodedKey={encodedKey} name={name} value={value} onChange={onChange} />
      )}
      {stored && collection && (
        <Elements
          key={stored.type}
          keyBytes={keyBytes}
          collection={collection}
          count={stored.elements ?? 0}
          bytes={stored.bytes}
          version={stored.version}
          onChange={onChange}
        />
      )}
      {notes.map((note) => (
        <small key={note} class="muted">
          {sentence(note)}.
        </small>
      ))}
    </Card>
  );
}

function StringView({
  encodedKey,
  name,
  value,
  onChange,
}: {
  encodedKey: string;
  name: string;
  value: StringValue & Views;
  onChange: () => void;
}): VNode {
  const save: Save = (bytes, isForced) => replaceString(encodedKey, value, bytes, isForced).finally(onChange);
  const download = (): void => {
    const href = URL.createObjectURL(new Blob([new Uint8Array(value.bytes)]));
    Object.assign(document.createElement('a'), {
      href,
      download: `${name.replaceAll(/\W/g, '_').slice(0, 100)}.bin`,
    }).click();
    URL.revokeObjectURL(href);
  };
  return (
    <ValueView value={value} name="value" save={may('set') ? save : 'it needs the permission +set'}>
      <button onClick={download}>Download</button>
      {may('set') && <button onClick={() => askForFile(save)}>Upload</button>}
    </ValueView>
  );
}
