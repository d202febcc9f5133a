/**
 * The permission that each control call requires on the client port, and the call's name in the audit log. A call that
 * is missing from `PERMISSIONS` causes a compile error.
 */
import {
  ACTIONS,
  auditedRule,
  handlesAllKeys,
  hideSecret,
  KeyUse,
  type Action,
  type Permissions,
} from '../../access/index.js';
import {
  EMPTY_BYTES,
  encodeUtf8,
  HIDDEN_PREFIX,
  hideLinkedPrefix,
  UNPLACE_NOTE,
} from '../../../foundation/base/index.js';
import { commandNamed, LOCKED_KEY_NAME_BYTES_MAX } from '../../../shard/kv/index.js';
import type {
  BigKey,
  ControlFailure,
  ControlMethod,
  ControlMethods,
  HotKey,
} from '../../../foundation/ports/index.js';
import { isClusterSettingName, RULE_SETTING } from '../../../foundation/settings/index.js';

export interface CallPermission {
  readonly action: Action;
  /** The call changes something, so it is always audited. */
  readonly isChange: boolean;
  /** The call may show or write any key, so every rule of `audit.data` applies to it. */
  readonly touchesKeys?: boolean;
}

const toRead = (action: Action): CallPermission => ({ action, isChange: false });
const onKeys = (action: Action): CallPermission => ({ action, isChange: false, touchesKeys: true });
const toChange = (action: Action): CallPermission => ({ action, isChange: true });

/**
 * Changing these settings requires the permission to manage access. They control access, auditing, and which key
 * prefixes appear in metrics. The rules for key prefixes (`rule:`) require the same permission, because they can delete
 * keys.
 */
const ACCESS_SETTING = /^(allow|audit)\.|^admission$|^metrics\.prefixes$|^rule:/;

/** Node-to-node calls. The client port rejects them regardless of permissions (call-filters.ts). */
const nodeOnly = (): CallPermission => toRead(ACTIONS.changeAccess);

/** Each call's required permission. Null means that anyone may make the call. */
const PERMISSIONS: {
  readonly [M in ControlMethod]: (request: ControlMethods[M]['request']) => CallPermission | null;
} = {
  hello: () => null,
  status: () => toRead(ACTIONS.status),
  cluster: () => toRead(ACTIONS.status),
  canStop: () => toRead(ACTIONS.status),
  events: () => toRead(ACTIONS.events),
  // The responses to the next few calls can contain key names. `hideKeys` removes those that the user may not read.
  topKeys: () => toRead(ACTIONS.metrics),
  transactions: () => toRead(ACTIONS.metrics),
  prefixes: () => toRead(ACTIONS.metrics),
  advice: () => toRead(ACTIONS.metrics),
  slowCommands: () => onKeys(ACTIONS.listClients),
  slotLoad: () => toRead(ACTIONS.metrics),
  nodeLoad: () => toRead(ACTIONS.metrics),
  clients: () => toRead(ACTIONS.listClients),
  logLevel: ({ levels }) => (levels.length === 0 ? toRead(ACTIONS.debug) : toChange(ACTIONS.debug)),
  traceClient: () => onKeys(ACTIONS.debug),
  profile: () => toChange(ACTIONS.debug),
  nodeReport: () => toRead(ACTIONS.debug),
  recordEvents: nodeOnly,
  usage: nodeOnly,
  slotUsage: nodeOnly,
  popularKeys: nodeOnly,
  traceKey: () => onKeys(ACTIONS.traceKey),
  init: () => toChange(ACTIONS.changeAccess),
  // Nodes have unrestricted access, so a join token is as powerful as an administrator's permissions.
  joinToken: () => toChange(ACTIONS.changeAccess),
  users: ({ action }) => (action === 'list' ? toRead(ACTIONS.listUsers) : toChange(ACTIONS.changeAccess)),
  config: ({ action, name, value }) => {
    if (action !== 'set' && action !== 'reset') return toRead(ACTIONS.readSettings);
    // While this cluster continuously copies another one, these settings are updated every few seconds. Auditing that
    // would flood the log. Turning the history off lets the copy discard keys, like a reset, so it is audited.
    const clearsHistory = name === 'readOnly.history' && value === 'off';
    if (action === 'set' && !clearsHistory && /^readOnly\.(copiedUpTo|problems|history)$/.test(name))
      return toRead(ACTIONS.changeSettings);
    return toChange(ACCESS_SETTING.test(name) ? ACTIONS.changeAccess : ACTIONS.changeSettings);
  },
  // A placement keeps all keys of a prefix or database in one shard. Changing one needs the same permission as changing
  // a prefix rule, because it also affects eviction and how memory is divided among shards.
  place: ({ action }) => (action === 'list' ? toRead(ACTIONS.status) : toChange(ACTIONS.changeAccess)),
  upgrade: ({ action }) => (action === 'status' ? toRead(ACTIONS.status) : toChange(ACTIONS.upgrade)),
  manage: ({ action }) =>
    toChange(action === 'recover' || action === 'skip' ? ACTIONS.recover : ACTIONS.manage),
  transfer: () => toChange(ACTIONS.manage),
  verify: () => toChange(ACTIONS.manage),
  checkpoint: () => toChange(ACTIONS.manage),
  erase: ({ action }) => (action === 'status' ? toRead(ACTIONS.manage) : toChange(ACTIONS.manage)),
  // A backup is audited once when it begins, and a restore whenever its state changes.
  backupBegin: () => toChange(ACTIONS.backup),
  backupCut: ({ withUsers }) => (withUsers === true ? toChange(ACTIONS.backup) : toRead(ACTIONS.backup)),
  backupCheckpoint: () => onKeys(ACTIONS.backup),
  backupRead: () => onKeys(ACTIONS.backup),
  backupLog: () => onKeys(ACTIONS.backup),
  backupKeep: () => toRead(ACTIONS.backup),
  backupDone: () => toChange(ACTIONS.backup),
  archiveProgress: () => toRead(ACTIONS.backup),
  cutStep: nodeOnly,
  getState: nodeOnly,
  holdSlotMigrations: () => onKeys(ACTIONS.restore),
  restoreState: ({ action, users }) => {
    if (action === 'get') return toRead(ACTIONS.restore);
    return toChange(users.length > 0 ? ACTIONS.changeAccess : ACTIONS.restore);
  },
  restoreShard: ({ action }) => (action === 'clear' ? toChange(ACTIONS.restore) : onKeys(ACTIONS.restore)),
  join: nodeOnly,
  bootstrap: nodeOnly,
  report: nodeOnly,
  order: nodeOnly,
  mark: nodeOnly,
  audit: nodeOnly,
  fence: nodeOnly,
  writeCheckpoint: nodeOnly,
  storeUsers: nodeOnly,
  storeFunctions: nodeOnly,
  preferLeader: nodeOnly,
  loadFunctions: ({ isRestore }) =>
    toChange(isRestore === true ? ACTIONS.restore : commandNamed('function|restore')),
};

export function permissionFor<M extends ControlMethod>(
  method: M,
  request: ControlMethods[M]['request'],
): CallPermission | null {
  return PERMISSIONS[method](request);
}

/** Returns the call's name and its non-empty fields, without secrets. */
export function describeCall(method: ControlMethod, request: object): { action: string; details: string[] } {
  const { action, rules = [], ...fields } = request as { action?: string; rules?: readonly string[] };
  const isShown = (value: unknown): boolean =>
    Array.isArray(value) ? typeof value[0] === 'number' : Boolean(value) && typeof value !== 'object';
  const given = Object.entries(withoutSecrets(method, fields)).filter(([, value]) => isShown(value));
  return {
    action: action === undefined ? method : `${method}|${action}`,
    details: [
      ...given.map(([name, value]) => `${name}=${String(value).slice(0, 1024)}`),
      ...rules.map(auditedRule),
    ],
  };
}

/** A rejected call may have a password in a user's name, or as the value of a Redis setting such as `requirepass`. */
function withoutSecrets(method: ControlMethod, fields: { name?: string; value?: string }): object {
  const { name, value } = fields;
  if (typeof name !== 'string') return fields;
  if (method !== 'config') return { ...fields, name: hideSecret(name) };
  const isKnown = isClusterSettingName(name) || name.startsWith(RULE_SETTING);
  return isKnown ? fields : { name, value: value && '(redacted)' };
}

type Response<M extends ControlMethod> = ControlMethods[M]['response'];

const KEY_REDACTORS: {
  readonly [M in ControlMethod]?: (response: Response<M>, user: Permissions) => Response<M>;
} = {
  topKeys: (response, user) => ({
    ...response,
    hot: response.hot.map((row) => withoutKey(row, user)),
    big: response.big.map((row) => withoutKey(row, user)),
  }),
  // A slow command's arguments are truncated and mix keys with values, so only users who may read all keys see them.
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
  erase: ({ nodes }, user) => ({
    nodes: nodes.map((node) => ({
      ...node,
      keptPrefixes: node.keptPrefixes.map((prefix) =>
        mayReadAll(encodeUtf8(prefix), user) ? prefix : HIDDEN_PREFIX,
      ),
    })),
  }),
  place: (response, user) => ({
    ...response,
    placements: response.placements.map((row) => {
      const isOwn = row.automatic === undefined || row.database !== undefined || handlesAllKeys(user);
      return isOwn || mayRead(encodeUtf8(row.prefix), row.isExact === true, user)
        ? row
        : { ...row, prefix: HIDDEN_PREFIX, isHidden: true };
    }),
  }),
  cluster: (response, user) => ({
    ...response,
    plans: response.plans.map((plan) => {
      const [, head, prefix = ''] = UNPLACE_NOTE.exec(plan.note) ?? [];
      return head === undefined || mayReadAll(encodeUtf8(prefix), user)
        ? plan
        : { ...plan, note: head + HIDDEN_PREFIX };
    }),
  }),
  manage: (response, user) => ({
    ...response,
    rejections: response.rejections?.map((text) => withoutPrefix(text, user)),
  }),
  prefixes: (response, user) => ({
    ...response,
    prefixes: response.prefixes.map((row) =>
      row.prefix.length === 0 || mayReadAll(row.prefix, user)
        ? row
        : { ...row, prefix: EMPTY_BYTES, isHidden: true },
    ),
  }),
  advice: ({ firstLimit, ...response }, user) => ({
    ...response,
    firstLimit:
      firstLimit === undefined || mayReadAll(encodeUtf8(firstLimit.prefix), user)
        ? firstLimit
        : { ...firstLimit, prefix: '' },
    advice: response.advice.map((advice) => {
      if (advice.prefix.length === 0 || mayReadAll(advice.prefix, user)) return advice;
      const subject = "a prefix that you don't have permission to read";
      return { ...advice, prefix: EMPTY_BYTES, isHidden: true, subject, commands: [] };
    }),
  }),
};

/** Removes the names of keys that the user may not read from a control call's response. Statistics are kept. Pure. */
export function hideKeys<M extends ControlMethod>(
  method: M,
  response: Response<M>,
  user: Permissions,
): Response<M> {
  return KEY_REDACTORS[method]?.(response, user) ?? response;
}

/** Like `hideKeys`, but for an error message. */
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

/**
 * Whether the user may read the key. For a truncated key, the user must be allowed to read every key that starts with
 * these bytes.
 */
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
