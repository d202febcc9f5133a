/**
 * `quorate cert` creates matching files, makes keys readable only by their owner, and overwrites nothing by accident.
 */
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { readCertificateFiles } from '../../../../src/adapters/tls/certificate-files.js';
import { FakeCluster } from '../../../support/clients/cluster-replies.js';
import { runCommand, type RanCommand } from '../../../support/clients/command-line.js';
import { systemHas } from '../../../support/platforms/features.js';
import { READABLE_FORMS } from '../../../support/saved-files.js';

let directory: string;
beforeEach(() => void (directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-cert-'))));
afterEach(() => rmSync(directory, { recursive: true }));

const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));

function cert(line: string): Promise<RanCommand> {
  return runCommand(
    ['cert', ...line.split(' '), ...(line.startsWith('show') ? [] : ['--dir', directory])],
    noCluster,
  );
}

const file = (name: string): string => path.join(directory, name);
const read = (name: string): X509Certificate => new X509Certificate(readFileSync(file(name)));

it('creates a CA, and issues node and client certificates from it', async () => {
  expect((await cert('ca --days 100')).code).toBe(0);
  const made = await cert('node 10.0.0.1 db1.example');
  expect(made.err).toContain(`--tls-cert ${file('10.0.0.1.crt')} --tls-key ${file('10.0.0.1.key')}`);
  expect((await cert('client alice')).code).toBe(0);
  const node = read('10.0.0.1.crt');
  expect([node.checkIP('10.0.0.1'), node.checkHost('db1.example'), node.checkIP('127.0.0.1')]).not.toContain(
    undefined,
  );
  // No certificate outlives its CA.
  expect(node.validTo).toBe(read('ca.crt').validTo);
  for (const name of ['10.0.0.1', 'client.alice']) {
    expect(read(`${name}.crt`).verify(read('ca.crt').publicKey)).toBe(true);
    if (systemHas('file modes and owners')) expect(statSync(file(`${name}.key`)).mode & 0o777).toBe(0o600);
    const files = { cert: file(`${name}.crt`), key: file(`${name}.key`), ca: file('ca.crt') };
    expect(readCertificateFiles(files, Date.now())).toMatchObject({ ok: true });
  }
  const shown = (await cert(`show ${file('ca.crt')} ${file('client.alice.crt')}`)).out;
  expect(shown).toMatch(
    /ca\.crt: CN=Quorate CA .*, a CA\n[^]*client\.alice\.crt: CN=alice\n +for +a client\n/,
  );
});

it("reads a CA's files as editors save them, and names the one that is unusable", async () => {
  await cert('ca');
  const [ca, key] = [readFileSync(file('ca.crt'), 'utf8'), readFileSync(file('ca.key'), 'utf8')];
  for (const [form, save] of READABLE_FORMS) {
    writeFileSync(file('ca.crt'), save(ca));
    writeFileSync(file('ca.key'), save(key));
    expect((await cert('client alice --overwrite')).code, form).toBe(0);
  }
  const problemWith = async (name: string, content: string | Buffer): Promise<string> => {
    writeFileSync(file(name), content);
    return (await cert('client bob')).err;
  };
  expect(await problemWith('ca.key', readFileSync(file('client.alice.key')))).toContain(
    "ca.key doesn't match",
  );
  expect(await problemWith('ca.key', ca)).toContain("ca.key doesn't contain an unencrypted PEM private key");
  expect(await problemWith('ca.crt', ca.slice(0, 200))).toContain('ca.crt contains a corrupt certificate');
  expect(await problemWith('ca.crt', Buffer.from(ca, 'utf16le'))).toContain('ca.crt: the file is not UTF-8');
});

it('replaces no file unless requested, and reports what is missing', async () => {
  const early = await cert('node 10.0.0.1');
  expect([early.code, early.err]).toEqual([
    2,
    expect.stringContaining('`quorate cert ca`, or pass the directory of your CA'),
  ]);
  await cert('ca');
  const first = read('ca.crt').fingerprint256;
  const again = await cert('ca');
  expect([again.code, again.err]).toEqual([3, expect.stringContaining('already exists')]);
  expect(read('ca.crt').fingerprint256).toBe(first);
  expect((await cert('ca --overwrite')).code).toBe(0);
  expect(read('ca.crt').fingerprint256).not.toBe(first);
  expect((await cert('node 10.0.0.1:7600')).err).toContain('without a port');
  expect((await cert('client ../x')).err).toContain('A name can contain only');
  expect((await cert(`show ${file('ca.key')}`)).err).toContain("doesn't contain a PEM certificate");
});
