/**
 * Shows the keys found so far as a tree, in which colons separate the levels. It renders only open folders, a page at a
 * time. Types, sizes and TTLs are fetched only for the rendered keys.
 */
import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';

import { duration, keysText, NONE, size, whole } from '../data/format.js';
import { readInfos, type KeyInfo } from '../data/key-api.js';
import { searchForPrefix } from '../data/key-pattern.js';
import { linkTo } from '../data/place.js';
import { useRepeated } from '../data/repeat.js';
import { Icon } from '../parts/icon.js';

const PAGE_ROWS = 50;
const REFRESH_MS = 10_000;
/** The number of keys that are described per request. */
const BATCH_KEYS = 500;

export interface ListedKey {
  /** The key in Base64url. */
  readonly id: string;
  /** The key as printable text, which may be truncated. */
  readonly name: string;
}

interface TreeProps {
  /** Sorted by name. */
  readonly keys: readonly ListedKey[];
  /** The text of the search, and the prefix of all its results. */
  readonly search: string;
  readonly prefix: string;
  /** The types, sizes and TTLs are read again when this changes. */
  readonly changes: number;
  readonly selected: string | null;
  /** False if the scan hasn't finished, so folders may contain more keys. */
  readonly isComplete: boolean;
}

/** `path` is the part of the name that the keys on this level share. */
type LevelProps = TreeProps & { readonly path: string };

export function KeyTree(props: TreeProps): VNode {
  const { keys, prefix } = props;
  const path = prefix.slice(0, prefix.lastIndexOf(':') + 1);
  return (
    <div class="tree">
      <div class="row muted">
        <span>Key</span> <small>Type</small> <small>Size</small> <small>TTL</small>
      </div>
      <Level {...props} path={keys.every(({ name }) => name.startsWith(path)) ? path : ''} />
    </div>
  );
}

/** Groups keys by the next segment of their names. A group with a single key is listed as a key instead of a folder. */
function groupKeys(
  keys: readonly ListedKey[],
  path: string,
): { directories: [string, ListedKey[]][]; leaves: ListedKey[] } {
  const groups = new Map<string, ListedKey[]>();
  const directoryOf = ({ name }: ListedKey): string => name.slice(0, name.indexOf(':', path.length) + 1);
  for (const key of keys) {
    const group = groups.get(directoryOf(key)) ?? [];
    group.push(key);
    groups.set(directoryOf(key), group);
  }
  const directories = new Map(
    [...groups].filter(([directory, group]) => directory !== '' && group.length > 1),
  );
  return { directories: [...directories], leaves: keys.filter((key) => !directories.has(directoryOf(key))) };
}

function Level(props: LevelProps): VNode {
  const { keys, path, search, changes, selected } = props;
  const [rowsMax, setRowsMax] = useState(PAGE_ROWS);
  const { directories, leaves } = useMemo(() => groupKeys(keys, path), [keys, path]);
  const shown = useMemo(() => leaves.slice(0, Math.max(0, rowsMax - directories.length)), [leaves, rowsMax]);
  const infos = useKeyInfos(shown, changes);
  const hiddenRows = directories.length + leaves.length - rowsMax;
  return (
    <ul>
      {directories.slice(0, rowsMax).map(([directory, group]) => (
        <Directory
          key={directory}
          {...props}
          keys={group}
          path={directory}
          label={directory.slice(path.length)}
        />
      ))}
      {shown.map(({ id, name }) => {
        const { found, type = NONE, bytes, ttlMs } = infos.get(id) ?? {};
        return (
          <li key={id}>
            <a
              class="row"
              href={linkTo('keys', { search, key: id })}
              title={name}
              aria-current={id === selected}
            >
              <span class="code">{name.slice(path.length) || name || '(empty key)'}</span>{' '}
              <small>{found === false ? 'gone' : type}</small> <small>{size(bytes)}</small>{' '}
              <small>{found === true && ttlMs === undefined ? 'none' : duration(ttlMs)}</small>
            </a>
          </li>
        );
      })}
      {hiddenRows > 0 && (
        <li>
          <button class="link" onClick={() => setRowsMax(rowsMax + PAGE_ROWS)}>
            Show more ({whole(hiddenRows)} left)
          </button>
        </li>
      )}
    </ul>
  );
}

function Directory(props: LevelProps & { readonly label: string }): VNode {
  const { keys, path, label, selected, isComplete } = props;
  const [isOpen, setOpen] = useState(() => keys.some(({ id }) => id === selected));
  return (
    <li>
      <button class="folder" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name="chevron" /> <span class="code">{label}</span>{' '}
        <small class="muted">{isComplete ? keysText(keys.length) : `${whole(keys.length)}+ keys`}</small>
      </button>
      {/* A path with escaped bytes can't be used as a search prefix. */}
      {isOpen && !isComplete && !path.includes('\\x') && (
        <a class="narrow" href={linkTo('keys', { search: searchForPrefix(path) })}>
          Search only this prefix
        </a>
      )}
      {isOpen && <Level {...props} />}
    </li>
  );
}

/** Returns the info by key ID. A key has no info while it is loading, or if the request failed. */
function useKeyInfos(keys: readonly ListedKey[], changes: number): ReadonlyMap<string, KeyInfo | undefined> {
  const [infos, setInfos] = useState<ReadonlyMap<string, KeyInfo | undefined>>(new Map());
  useRepeated(
    async (isWanted) => {
      const read = new Map<string, KeyInfo | undefined>();
      for (let at = 0; at < keys.length && isWanted(); at += BATCH_KEYS) {
        const ids = keys.slice(at, at + BATCH_KEYS).map(({ id }) => id);
        const results = await readInfos(ids).catch(() => []);
        ids.forEach((id, i) => read.set(id, results[i]));
      }
      if (isWanted()) setInfos(read);
    },
    REFRESH_MS,
    [keys, changes],
  );
  return infos;
}
