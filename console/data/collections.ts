/**
 * How to read and change the elements of each collection type. Every change is one script, which first checks that the
 * element is still what the user saw. So it never overwrites another client's write, or recreates an expired key.
 */
import { Conflict } from './api.js';
import { bytesOfBase64, bytesOfText, printable } from './bytes.js';
import type { Reply } from './commands.js';
import { call } from './key-api.js';
import { patternOf } from './key-pattern.js';

/** A search for a rare element gives up after this many requests, until the user asks for the next page. */
const SCANS_MAX = 100;
const SEARCH_COUNT = 1000;

export interface Element {
  /** The index, field, member or ID that identifies the element. */
  readonly name: Uint8Array;
  /** The element's value or score. For a stream, its fields and values alternate. Empty for a set. */
  readonly values: readonly Uint8Array[];
}

export interface ElementPage {
  readonly elements: readonly Element[];
  /** Where the next page starts, or null on the last page. */
  readonly next: string | null;
}

export interface PageRequest {
  readonly key: Uint8Array;
  /** What the user is looking for, or an empty string. */
  readonly search: string;
  /** The previous page's `next`, or null for the first page. */
  readonly from: string | null;
  readonly length: number;
}

/** The scripts are Lua, with `key` and `call` defined. They return the name of a problem, or nothing. */
export interface Collection {
  readonly noun: string;
  /** The buttons for changes are shown to users who may run this command. The server checks all others, and `EVAL`. */
  readonly permission: string;
  /** The titles of an element's name and of its values. */
  readonly titles: readonly [string, string?];
  readonly searchLabel: string;
  readonly read: (request: PageRequest) => Promise<ElementPage>;
  /** The labels of the arguments of `add`. */
  readonly inputs: readonly string[];
  readonly add: string;
  /** Gets the element's `name` and `old` value. */
  readonly remove: string;
  /** Also gets the `new` value, and `isForced`. */
  readonly setValue?: string;
  /** Also gets the `new` name. */
  readonly rename?: string;
  /** Why the elements have neither `setValue` nor `rename`. */
  readonly whyFixed?: string;
}

const PROBLEMS: Readonly<Record<string, string>> = {
  noKey: 'the key no longer exists',
  keyExists: 'the key already exists',
  gone: 'another client has removed this element',
  exists: 'this element already exists',
  moved: 'another client has changed the list, so a different element is at this index. Nothing was changed',
};

function bytesOf({ value, valueBase64 = '' }: Partial<Reply> = {}): Uint8Array {
  return value === undefined ? bytesOfBase64(valueBase64) : bytesOfText(value);
}

/** `width` is the number of items per element. */
async function scan(
  command: string,
  width: number,
  { key, search, from, length }: PageRequest,
): Promise<ElementPage> {
  const elements: Element[] = [];
  const options = search === '' ? ['COUNT', length] : ['MATCH', patternOf(search), 'COUNT', SEARCH_COUNT];
  let cursor = from ?? '0';
  for (let scans = 1; ; scans++) {
    const [next, page] = (await call(command, key, cursor, ...options)).items ?? [];
    const items = (page?.items ?? []).map(bytesOf);
    for (let at = 0; at < items.length; at += width)
      elements.push({ name: items[at] as Uint8Array, values: items.slice(at + 1, at + width) });
    cursor = next?.value ?? '0';
    if (cursor === '0') return { elements, next: null };
    if (scans === SCANS_MAX || elements.length >= (search === '' ? 1 : length))
      return { elements, next: cursor };
  }
}

/** Requests one extra element to find out whether there is another page. */
async function range(
  command: string,
  { key, length }: PageRequest,
  first: number,
  elementOf: (item: Reply, index: number) => Element,
  ...options: string[]
): Promise<ElementPage> {
  const { items = [] } = await call(command, key, first, first + length, ...options);
  return {
    elements: items.slice(0, length).map((item, i) => elementOf(item, first + i)),
    next: items.length > length ? String(first + length) : null,
  };
}

const LIST_CHECK = `if call('LINDEX', key, name) ~= old then return 'moved' end`;

export const COLLECTIONS: Readonly<Record<string, Collection>> = {
  hash: {
    noun: 'field',
    permission: 'hset',
    titles: ['Field', 'Value'],
    searchLabel: 'Field prefix or pattern',
    read: (request) => scan('HSCAN', 2, request),
    inputs: ['Field', 'Value'],
    add: `if call('HSETNX', key, ARGV[1], ARGV[2]) == 0 then return 'exists' end`,
    remove: `call('HDEL', key, name)`,
    setValue: `local now = call('HGET', key, name)
      if not now then return 'gone' end
      if now ~= old and not isForced then return 'changed' end
      call('HSETEX', key, 'KEEPTTL', 'FIELDS', 1, name, new)`,
  },
  list: {
    noun: 'element',
    permission: 'rpush',
    titles: ['Index', 'Element'],
    searchLabel: 'Start at an index, such as 500 or -10',
    async read(request) {
      const { key, search, from } = request;
      if (!/^(-?\d{1,15})?$/.test(search)) throw new Error('an index is a whole number');
      const wanted = Number(from ?? search);
      const first = wanted < 0 ? Math.max(0, Number((await call('LLEN', key)).value) + wanted) : wanted;
      return range('LRANGE', request, first, (item, index) => ({
        name: bytesOfText(String(index)),
        values: [bytesOf(item)],
      }));
    },
    inputs: ['Element'],
    add: `call('RPUSH', key, ARGV[1])`,
    // LREM can't address an index. A duplicate is first replaced with a marker, which a full cluster would reject.
    remove: `${LIST_CHECK}
      if call('LPOS', key, old) ~= tonumber(name) then
        while call('LPOS', key, old) do old = redis.sha1hex(old) end
        call('LSET', key, name, old)
      end
      call('LREM', key, 1, old)`,
    setValue: `${LIST_CHECK} call('LSET', key, name, new)`,
  },
  set: {
    noun: 'member',
    permission: 'sadd',
    titles: ['Member'],
    searchLabel: 'Member prefix or pattern',
    read: (request) => scan('SSCAN', 1, request),
    inputs: ['Member'],
    add: `if call('SADD', key, ARGV[1]) == 0 then return 'exists' end`,
    remove: `call('SREM', key, name)`,
    // Removing the only member first would delete the key, and with it the TTL.
    rename: `if call('SISMEMBER', key, name) == 0 then return 'gone' end
      if call('SADD', key, new) == 0 then return 'exists' end
      call('SREM', key, name)`,
  },
  zset: {
    noun: 'member',
    permission: 'zadd',
    titles: ['Member', 'Score'],
    searchLabel: 'Member prefix or pattern',
    read: (request) =>
      request.search === ''
        ? range(
            'ZRANGE',
            request,
            Number(request.from),
            ({ items: [member, score] = [] }) => ({ name: bytesOf(member), values: [bytesOf(score)] }),
            'WITHSCORES',
          )
        : scan('ZSCAN', 2, request),
    inputs: ['Member', 'Score'],
    add: `if call('ZADD', key, 'NX', ARGV[2], ARGV[1]) == 0 then return 'exists' end`,
    remove: `call('ZREM', key, name)`,
    setValue: `local now = call('ZSCORE', key, name)
      if not now then return 'gone' end
      if now ~= old and tonumber(now) ~= tonumber(old) and not isForced then return 'changed' end
      call('ZADD', key, new, name)`,
    rename: `local score = call('ZSCORE', key, name)
      if not score then return 'gone' end
      if call('ZADD', key, 'NX', score, new) == 0 then return 'exists' end
      call('ZREM', key, name)`,
  },
  stream: {
    noun: 'entry',
    permission: 'xadd',
    titles: ['ID', 'Fields'],
    searchLabel: 'Start at an ID',
    async read({ key, search, from, length }) {
      const { items = [] } = await call('XRANGE', key, from ?? (search || '-'), '+', 'COUNT', length + 1);
      const elements = items.map(({ items: [id, fields] = [] }) => ({
        name: bytesOf(id),
        values: (fields?.items ?? []).map(bytesOf),
      }));
      const next = elements[length]?.name;
      return { elements: elements.slice(0, length), next: next === undefined ? null : printable(next) };
    },
    inputs: ['Field', 'Value'],
    add: `call('XADD', key, '*', ARGV[1], ARGV[2])`,
    remove: `call('XDEL', key, name)`,
    whyFixed: "a stream's entries never change. You can add and delete them",
  },
};

async function run(
  key: Uint8Array,
  isNew: boolean,
  script: string,
  args: readonly (string | Uint8Array)[],
): Promise<void> {
  const check = isNew ? `== 1 then return 'keyExists'` : `== 0 then return 'noKey'`;
  const source = `local key, call = KEYS[1], redis.call if call('EXISTS', key) ${check} end ${script}`;
  const { value: problem } = await call('EVAL', source, 1, key, ...args).catch((error: Error) => {
    // The user didn't write the script, so its name and line would only distract from the cause.
    throw new Error(error.message.replace(/ script: \w+, on @user_script.*/, ''), { cause: error });
  });
  if (problem !== undefined) throw problem === 'changed' ? new Conflict() : new Error(PROBLEMS[problem]);
}

export function addElement(key: Uint8Array, { add }: Collection, inputs: readonly string[]): Promise<void> {
  return run(key, false, add, inputs);
}

export function createCollection(
  key: Uint8Array,
  { add }: Collection,
  inputs: readonly string[],
  ttlMs: number | null,
): Promise<void> {
  if (ttlMs === null) return run(key, true, add, inputs);
  return run(key, true, `${add} call('PEXPIRE', key, ARGV[#ARGV])`, [...inputs, String(ttlMs)]);
}

/** `script` is a collection's `remove`, `setValue` or `rename`. */
export function changeElement(
  key: Uint8Array,
  script: string,
  { name, values }: Element,
  bytes: Uint8Array = new Uint8Array(0),
  isForced = false,
): Promise<void> {
  const names = `local name, old, new, isForced = ARGV[1], ARGV[2], ARGV[3], ARGV[4] == 'true'`;
  return run(key, false, `${names} ${script}`, [name, values[0] ?? '', bytes, String(isForced)]);
}
