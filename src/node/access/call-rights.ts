/** Which right each control call needs at the port for clients, and how the audit trail names it. A missing row does not compile. */
import { ACTS, auditedRule, KeyUse, type Act, type Permissions } from '../../access/index.js';
import { EMPTY_BYTES, encodeUtf8, hideLinkedPrefix } from '../../base/index.js';
import { commandNamed, LOCKED_KEY_NAME_BYTES_MAX } from '../../kv/index.js';
import type { BigKey, ControlFailure, ControlMethod, ControlMethods, HotKey } from '../../ports/index.js';

export interface CallRight {
  readonly act: Act;
  /** The call changes something, and is recorded. */
  readonly isChange: boolean;
  /** The call may show or write any key, so every rule of `audit.data` applies to it. */
  readonly touchesKeys?: boolean;
}

const toRead = (act: Act): CallRight => ({ act, isChange: false });
const onKeys = (act: Act): CallRight => ({ act, isChange: false, touchesKeys: true });
const toChange = (act: Act): CallRight => ({ act, isChange: true });

/** Settings that decide who gets in or what is recorded, and the quotas of prefixes, whose rules can delete keys. */
const ACCESS_SETTING = /^(allow|audit)\.|^admission$|^metrics\.prefixes$|^rule:/;

/** The port for clients refuses the calls of nodes anyway (call-filters.ts). */
const ofNodes = (): CallRight => toRead(ACTS.changeAccess);

/** Null: anybody may make the call. */
const RIGHTS: { readonly [M in ControlMethod]: (request: ControlMethods[M]['request']) => CallRight | null } =
  {
    hello: () => null,
    status: () => toRead(ACTS.status),
    cluster: () => toRead(ACTS.status),
    canStop: () => toRead(ACTS.status),
    events: () => toRead(ACTS.events),
    // `hideKeys` takes the names of keys out of the answers to these.
    topKeys: () => toRead(ACTS.metrics),
    transactions: () => toRead(ACTS.metrics),
    prefixes: () => toRead(ACTS.metrics),
    advice: () => toRead(ACTS.metrics),
    slowCommands: () => onKeys(ACTS.listClients),
    slotLoad: () => toRead(ACTS.metrics),
    clients: () => toRead(ACTS.listClients),
    logLevel: ({ levels }) => (levels.length === 0 ? toRead(ACTS.debug) : toChange(ACTS.debug)),
    traceClient: () => onKeys(ACTS.debug),
    profile: () => toChange(ACTS.debug),
    nodeReport: () => toRead(ACTS.debug),
    recordEvents: ofNodes,
    usage: ofNodes,
    slotUsage: ofNodes,
    traceKey: () => onKeys(ACTS.traceKey),
    init: () => toChange(ACTS.changeAccess),
    // A node may do everything, so a join token is worth as much as the rights of an administrator.
    joinToken: () => toChange(ACTS.changeAccess),
    users: ({ action }) => (action === 'list' ? toRead(ACTS.listUsers) : toChange(ACTS.changeAccess)),
    config: ({ action, name }) => {
      if (action !== 'set' && action !== 'reset') return toRead(ACTS.readSettings);
      // A follower reports its progress every few seconds, which would fill the audit trail.
      if (name === 'readOnly.copiedUpTo') return toRead(ACTS.changeSettings);
      return toChange(ACCESS_SETTING.test(name) ? ACTS.changeAccess : ACTS.changeSettings);
    },
    // Like a rule, a placement decides which keys are evicted, and how much memory they get.
    place: ({ action }) => (action === 'list' ? toRead(ACTS.status) : toChange(ACTS.changeAccess)),
    upgrade: ({ action }) => (action === 'status' ? toRead(ACTS.status) : toChange(ACTS.upgrade)),
    manage: ({ action }) => toChange(action === 'recover' || action === 'skip' ? ACTS.recover : ACTS.manage),
    transfer: () => toChange(ACTS.manage),
    verify: () => toChange(ACTS.manage),
    checkpoint: () => toChange(ACTS.manage),
    // Each backup is recorded once when it begins, and each restore by the changes of its state.
    backupBegin: () => toChange(ACTS.backup),
    backupCut: ({ withUsers }) => (withUsers === true ? toChange(ACTS.backup) : toRead(ACTS.backup)),
    backupCheckpoint: () => onKeys(ACTS.backup),
    backupRead: () => onKeys(ACTS.backup),
    backupLog: () => onKeys(ACTS.backup),
    backupKeep: () => toRead(ACTS.backup),
    backupDone: () => toChange(ACTS.backup),
    archiveProgress: () => toRead(ACTS.backup),
    cutStep: ofNodes,
    holdHandOvers: () => onKeys(ACTS.restore),
    restoreState: ({ action, users }) => {
      if (action === 'get') return toRead(ACTS.restore);
      return toChange(users.length > 0 ? ACTS.changeAccess : ACTS.restore);
    },
    restoreShard: ({ action }) => (action === 'clear' ? toChange(ACTS.restore) : onKeys(ACTS.restore)),
    join: ofNodes,
    found: ofNodes,
    report: ofNodes,
    order: ofNodes,
    mark: ofNodes,
    nodeLoad: ofNodes,
    audit: ofNodes,
    fence: ofNodes,
    writeCheckpoint: ofNodes,
    storeUsers: ofNodes,
  };

export function rightFor<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
): CallRight | null {
  return RIGHTS[method](request);
}

/** The call's name, and its fields that are set, without secrets. */
export function describeCall(method: ControlMethod, request: object): { act: string; details: string[] } {
  const { action, rules = [], ...fields } = request as { action?: string; rules?: readonly string[] };
  const isShown = (value: unknown): boolean =>
    Array.isArray(value) ? typeof value[0] === 'number' : Boolean(value) && typeof value !== 'object';
  const given = Object.entries(fields).filter(([, value]) => isShown(value));
  return {
    act: action === undefined ? method : `${method}|${action}`,
    details: [
      ...given.map(([name, value]) => `${name}=${String(value).slice(0, 1024)}`),
      ...rules.map(auditedRule),
    ],
  };
}

type Response<M extends ControlMethod> = ControlMethods[M]['response'];

const HIDERS: { readonly [M in ControlMethod]?: (response: Response<M>, user: Permissions) => Response<M> } =
  {
    topKeys: (response, user) => ({
      ...response,
      hot: response.hot.map((row) => withoutKey(row, user)),
      big: response.big.map((row) => withoutKey(row, user)),
    }),
    // Arguments are keys and values alike, and are cut short.
    slowCommands: (response, user) => {
      if (mayReadAll(EMPTY_BYTES, user)) return response;
      return {
        ...response,
        commands: response.commands.map((slow) => ({ ...slow, args: [], isHidden: true })),
      };
    },
    traceClient: (response, user) => ({
      ...response,
      commands: response.commands.map((traced) =>
        mayReadAll(traced.key, user) ? traced : { ...traced, key: EMPTY_BYTES, isHidden: true },
      ),
    }),
    transactions: (response, user) => ({
      ...response,
      stuck: response.stuck.map((part) => ({
        ...part,
        keys: part.keys.filter((key) => mayReadLocked(key, user)),
      })),
      contended: response.contended.map((row) =>
        mayReadLocked(row.key, user) ? row : { ...row, key: EMPTY_BYTES, isHidden: true },
      ),
    }),
    manage: (response, user) => ({
      ...response,
      refusals: response.refusals?.map((text) => withoutPrefix(text, user)),
    }),
    prefixes: (response, user) => ({
      ...response,
      prefixes: response.prefixes.map((row) =>
        row.prefix.length === 0 || mayReadAll(row.prefix, user)
          ? row
          : { ...row, prefix: EMPTY_BYTES, isHidden: true },
      ),
    }),
    advice: (response, user) => ({
      ...response,
      advice: response.advice.map((advice) => {
        if (advice.prefix.length === 0 || mayReadAll(advice.prefix, user)) return advice;
        const subject = 'a prefix that you may not read';
        return { ...advice, prefix: EMPTY_BYTES, isHidden: true, subject, commands: [] };
      }),
    }),
  };

/** Takes the names of keys that a user may not read out of the answer to a control call. The figures stay. Pure. */
export function hideKeys<M extends ControlMethod>(
  method: M,
  response: Response<M>,
  user: Permissions,
): Response<M> {
  return HIDERS[method]?.(response, user) ?? response;
}

/** The same for a refusal. */
export function hideKeysInFailure(failure: ControlFailure, user: Permissions): ControlFailure {
  return { ...failure, message: withoutPrefix(failure.message, user) };
}

function withoutPrefix(text: string, user: Permissions): string {
  return hideLinkedPrefix(text, (prefix) => mayReadAll(encodeUtf8(prefix), user));
}

function withoutKey<Row extends HotKey | BigKey>(row: Row, user: Permissions): Row {
  const { key, keyBytes } = row;
  return mayRead(key, key.length === keyBytes, user)
    ? row
    : { ...row, key: EMPTY_BYTES, keyBytes: 0, isHidden: true };
}

function mayReadLocked(key: Uint8Array, user: Permissions): boolean {
  return mayRead(key, key.length < LOCKED_KEY_NAME_BYTES_MAX, user);
}

/** For a key that was cut short, the user must be allowed to read every key that begins like it. */
function mayRead(key: Uint8Array, isWhole: boolean, user: Permissions): boolean {
  return isWhole
    ? user.allowsOnKey(commandNamed('get'), KeyUse.read, key, 0, key.length)
    : mayReadAll(key, user);
}

function mayReadAll(prefix: Uint8Array, user: Permissions): boolean {
  return user
    .grantsFor(commandNamed('get'))
    .some((grant) => grant.allowsKeysLike(KeyUse.read, prefix, 0, prefix.length));
}
