/** The file with the first user's password, as editors and shells save it. */
import { afterEach, expect, test, vi } from 'vitest';
import { READABLE_FORMS, UNREADABLE_FORMS } from '../../support/saved-files.js';
import { DoctorWorld } from '../worlds/doctor-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

afterEach(() => void vi.unstubAllEnvs());

function startWith(file: Uint8Array): DoctorWorld {
  const create = nodeUnderTest(null);
  return new DoctorWorld(1, 1, {
    nodes: 1,
    skipsBootstrap: true,
    createNode: (ports, settings, ...rest) =>
      create(
        { ...ports, readMachineFile: (_, done) => void ports.timers.after(0, () => done(null, file)) },
        {
          ...settings,
          single: true,
          join: [],
          auth: { ...settings.auth, adminPasswordFile: 'admin.password' },
        },
        ...rest,
      ),
  });
}

test.for(READABLE_FORMS)('the password in a file with %s works as typed', async ([, save]) => {
  vi.stubEnv('QUORATE_PASSWORD', 'sésame');
  const world = startWith(save('sésame\n'));
  world.until('ready', 60_000, () => (world.cluster.ready ? null : 'not ready'));
  expect(await world.quorate('user list --user admin')).toMatchObject({ code: 0 });
});

test.for(UNREADABLE_FORMS)('a node does not start with a file in %s', ([, save]) => {
  const world = startWith(save('secret\n'));
  world.until('stopped', 60_000, () => (world.cluster.failure === null ? 'still running' : null));
  expect(world.cluster.failure).toContain("can't read admin.password: the file is not UTF-8 text");
});
