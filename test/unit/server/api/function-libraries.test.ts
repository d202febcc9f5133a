/** The bytes of function libraries in the meta group, pinned in test/golden/functions-v1.json. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import {
  decodeLibraries,
  encodeLibraries,
  readLibrary,
  type Library,
} from '../../../../src/server/api/function-libraries.js';
import { encodeUtf8 } from '../../../../src/foundation/base/index.js';
import { applyMetaCommand, encodeStoreFunctions } from '../../../../src/cluster/meta/commands.js';
import { decodeMetaState, EMPTY_META, encodeMetaState } from '../../../../src/cluster/meta/index.js';

const CODE = `#!lua name=l
redis.register_function{function_name='f', callback=function() end, description='d', flags={'no-writes'}}`;

it('this build writes and reads the pinned bytes', () => {
  const libraries = [readLibrary(encodeUtf8(CODE)) as Library];
  const command = encodeStoreFunctions({
    version: 0,
    table: encodeLibraries(libraries) as Uint8Array,
    readOnly: '',
  });
  const state = encodeMetaState(
    applyMetaCommand({ ...EMPTY_META, clusterId: 'c', clusterVersion: 7 }, command).state,
  );
  const written = { 'store functions command': command.toHex(), 'state with functions': state.toHex() };
  expect(written).toEqual(
    JSON.parse(readFileSync(new URL('../../../golden/functions-v1.json', import.meta.url), 'utf8')),
  );
  const { functions } = decodeMetaState(state);
  expect(functions && decodeLibraries(functions.table)).toEqual(libraries);
});
