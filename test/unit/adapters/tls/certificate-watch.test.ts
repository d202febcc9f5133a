/** Changed files are noticed, and a change of two files counts as one. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { watchCertificates, type CertificateWatch } from '../../../../src/adapters/tls/certificates.js';
import { certificatesOf, daysAgo, TestAuthority } from '../../../support/certificates.js';

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-watch-'));
let watch: CertificateWatch | null = null;
beforeEach(() => void mkdirSync(directory, { recursive: true }));
afterEach(() => {
  watch?.stop();
  rmSync(directory, { recursive: true });
});

it('reloads files once they have changed and settled', async () => {
  const authority = await TestAuthority.create();
  const first = await authority.issue(['127.0.0.1']);
  const second = await authority.issue(['127.0.0.1']);
  const files = {
    cert: path.join(directory, 'n.crt'),
    key: path.join(directory, 'n.key'),
    ca: path.join(directory, 'ca.crt'),
  };
  const write = (content: typeof first): void => {
    for (const name of ['cert', 'key', 'ca'] as const) writeFileSync(files[name], content[name]);
  };
  write(first);
  const certificates = certificatesOf(files);
  const events: string[] = [];
  watch = watchCertificates(
    [certificates],
    ({ problems }, hasChanged) => void events.push(`${hasChanged} ${problems.length}`),
    20,
  );
  // Before the first poll.
  write(second);
  await expect.poll(() => events, { timeout: 10_000 }).toEqual(['true 0']);
  expect(certificates.loaded.cert).toBe(second.cert);
  writeFileSync(files.key, first.key);
  await expect.poll(() => events, { timeout: 10_000 }).toEqual(['true 0', 'false 1']);
  expect(certificates.loaded.key).toBe(second.key);
});

it('loads a certificate that was installed early as soon as it is valid', async () => {
  const authority = await TestAuthority.create();
  const first = await authority.issue(['127.0.0.1']);
  const early = await daysAgo(-1, () => authority.issue(['127.0.0.1']));
  const files = {
    cert: path.join(directory, 'n.pem'),
    key: path.join(directory, 'n.pem'),
    ca: authority.cert,
  };
  writeFileSync(files.cert, first.cert + first.key);
  let aheadMs = 0;
  const certificates = certificatesOf(files, () => Date.now() + aheadMs);
  writeFileSync(files.cert, early.cert + early.key);
  watch = watchCertificates([certificates], undefined, 20);
  await expect.poll(() => certificates.problems.join(), { timeout: 10_000 }).toContain('is not valid before');
  aheadMs = 86_400_000;
  await expect.poll(() => certificates.loaded.cert, { timeout: 10_000 }).toContain(early.cert);
});
