/** Takes the names of keys that a user may not read out of the answer to a control call. The figures stay. Pure. */
import { ACTS, KeyUse, type Permissions } from '../../access/index.js';
import { EMPTY_BYTES } from '../../base/index.js';
import type { BigKey, ControlMethod, ControlMethods, HotKey } from '../../ports/index.js';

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
    advice: (response, user) => ({
      ...response,
      advice: response.advice.map((advice) => {
        if (advice.prefix.length === 0 || mayReadAll(advice.prefix, user)) return advice;
        const subject = 'a prefix that you may not read';
        return { ...advice, prefix: EMPTY_BYTES, isHidden: true, subject, commands: [] };
      }),
    }),
  };

export function hideKeys<M extends ControlMethod>(
  method: M,
  response: Response<M>,
  user: Permissions,
): Response<M> {
  return HIDERS[method]?.(response, user) ?? response;
}

/** A long key is cut short, so the user must be allowed to read every key that begins like it. */
function withoutKey<Row extends HotKey | BigKey>(row: Row, user: Permissions): Row {
  const { key, keyBytes } = row;
  const isWhole = key.length === keyBytes;
  const mayRead = isWhole
    ? user.allowsOnKey(ACTS.get, KeyUse.read, key, 0, key.length)
    : mayReadAll(key, user);
  return mayRead ? row : { ...row, key: EMPTY_BYTES, keyBytes: 0, isHidden: true };
}

function mayReadAll(prefix: Uint8Array, user: Permissions): boolean {
  return user
    .grantsFor(ACTS.get)
    .some((grant) => grant.allowsKeysLike(KeyUse.read, prefix, 0, prefix.length));
}
