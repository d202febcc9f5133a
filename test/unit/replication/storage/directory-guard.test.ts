import { expect, test } from 'vitest';
import type { Files } from '../../../../src/foundation/ports/index.js';
import { DirectoryGuard } from '../../../../src/replication/storage/directory-guard.js';
import { StorageWorld } from './harness.js';

const DIRECTORY = '/data/log';
const LOOK_MS = 600;

function guarded() {
  const world = new StorageWorld();
  const files = world.disk.files(world.owner);
  const state = { error: null as Error | null, gone: 0 };
  const readAll: Files['readAll'] = (path, done) =>
    files.readAll(path, (error, bytes) => (state.error ? done(state.error, null) : done(error, bytes)));
  const proxy = new Proxy(files, {
    get: (target, name) => (name === 'readAll' ? readAll : Reflect.get(target, name).bind(target)),
  });
  const guard = new DirectoryGuard(
    { directory: DIRECTORY, files: proxy, timers: world.timers, mark: 'one' },
    () => {
      state.gone++;
    },
  );
  world.do((done) => guard.start(done));
  return { world, state, guard };
}

function failing(code: string): Error {
  return Object.assign(new Error(code), { code });
}

test('a directory that vanished is reported once; one that exists is not', () => {
  const { world, state } = guarded();
  world.settle(20 * LOOK_MS);
  expect(state.gone).toBe(0);
  world.disk.removeAll();
  world.settle(20 * LOOK_MS);
  expect(state.gone).toBe(1);
});

test('running out of file descriptors does not mean that the directory vanished', () => {
  const { world, state } = guarded();
  state.error = failing('EMFILE');
  world.settle(5 * LOOK_MS);
  expect(state.gone).toBe(0);
  state.error = failing('ENOTDIR');
  world.settle(LOOK_MS);
  expect(state.gone).toBe(1);
});

test('a directory with another process’s marker counts as a different directory', () => {
  const { world, state, guard } = guarded();
  const other = new DirectoryGuard(
    { directory: DIRECTORY, files: world.disk.files(world.owner), timers: world.timers, mark: 'two' },
    () => undefined,
  );
  world.do((done) => other.start(done));
  world.settle(LOOK_MS);
  expect(state.gone).toBe(1);
  guard.stop();
});
