/**
 * The entries of the two packages, each with its file below src/. To add one, add a line: the builds and both package.json files
 * need no change. An entry takes the SDK from `sdk.ts`, so that it shares the SDK's code and gets no copy of its own.
 */

/** `quorate/NAME` and `@quorate/client/NAME`. `client` is also `@quorate/client` itself. */
export const CLIENT_ENTRIES = {
  client: 'sdk',
  'express-session': 'roots/stores/express-session',
  keyv: 'roots/stores/keyv',
  unstorage: 'roots/stores/unstorage',
};

/** Only `quorate/NAME`. */
export const SERVER_ENTRIES = {
  embedded: 'roots/embedded',
  testing: 'roots/testing',
};
