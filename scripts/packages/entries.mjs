/**
 * The entry points of the two packages, each with its file under src/. To add an entry point, add a line here; the
 * builds and the package.json files need no change. An entry point must import the SDK from `roots/sdk.ts`, so that it shares
 * the SDK's code instead of bundling a copy.
 */

/** `quorate/NAME` and `@quorate/client/NAME`. `client` is also `@quorate/client` itself. */
export const CLIENT_ENTRIES = {
  client: 'roots/sdk',
  'express-session': 'roots/stores/express-session',
  keyv: 'roots/stores/keyv',
  unstorage: 'roots/stores/unstorage',
};

/** Only `quorate/NAME`. */
export const SERVER_ENTRIES = {
  embedded: 'roots/embedded',
  testing: 'roots/testing',
};
