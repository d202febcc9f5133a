/**
 * `quorate doctor` findings about certificates, and whether the advice fixes them. The simulator has no TLS, so the
 * tests set the metrics directly.
 */
import { expect, test } from 'vitest';
import { DoctorWorld } from '../worlds/doctor-world.js';

const DAY_SECONDS = 86_400;
const FILE = { file: 'n.crt' };

test('finding certificate_expires: its files are replaced', async () => {
  const world = await DoctorWorld.settled(2, 33);
  let days = 29;
  const left = (): number => days * DAY_SECONDS;
  world.three[1].life?.metrics.gaugeRow(
    'tls_certificate_seconds_left',
    'As the node measures it',
    FILE,
    left,
  );
  expect(await world.find('certificate_expires')).toMatchObject({
    severity: 'notice',
    what: 'node 2: its certificate or CA expires in 29 days',
    next: expect.stringContaining('quorate cert node'),
  });
  days = 6;
  expect((await world.find('certificate_expires')).severity).toBe('problem');
  days = -1;
  expect((await world.find('certificate_expires')).what).toContain('has expired');
  days = 30;
  await world.untilGone();
});

test('finding certificates_unusable: the files are corrected', async () => {
  const world = await DoctorWorld.settled(2, 34);
  let isUnusable = 1;
  world.three[1].life?.metrics.gaugeRow(
    'tls_files_unusable',
    'As the node measures it',
    FILE,
    () => isUnusable,
  );
  expect((await world.find('certificates_unusable')).next).toContain('log shows which files');
  isUnusable = 0;
  await world.untilGone();
});
