/** Unusable certificate files: each error names the file, the problem and the next step. */
import { createPrivateKey } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import {
  readCertificateFiles,
  type CertificateFiles,
} from '../../../../src/adapters/tls/certificate-files.js';
import type { Certificates } from '../../../../src/adapters/tls/certificates.js';
import { loadNodeCertificates } from '../../../../src/adapters/tls/node-tls.js';
import { nodeSettingsSchema, type NodeSettings } from '../../../../src/foundation/settings/index.js';
import { certificatesOf, daysAgo, selfSigned, TestAuthority } from '../../../support/certificates.js';

const SHORT_RSA = {
  name: 'RSASSA-PKCS1-v1_5',
  hash: 'SHA-256',
  modulusLength: 512,
  publicExponent: Uint8Array.of(1, 0, 1),
};

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-tls-'));
afterAll(() => rmSync(directory, { recursive: true }));

let authority: TestAuthority;
let node: CertificateFiles;
beforeAll(async () => {
  authority = await TestAuthority.create();
  node = await authority.issue(['127.0.0.1', 'db1.example']);
});

function file(name: string, text: string): string {
  const where = path.join(directory, name);
  writeFileSync(where, text);
  return where;
}

function problemsOf(files: Partial<CertificateFiles>): string {
  const read = readCertificateFiles({ ...node, ...files }, Date.now());
  return read.ok ? '' : read.problems.join('\n');
}

describe('certificate files', () => {
  it('are accepted as paths and as texts', () => {
    const paths = {
      cert: file('ok.crt', node.cert),
      key: file('ok.key', node.key),
      ca: file('ca.crt', node.ca),
    };
    expect(problemsOf({})).toBe('');
    expect(problemsOf(paths)).toBe('');
  });

  it('are rejected with a reason and what to do', async () => {
    const other = await authority.issue(['127.0.0.1']);
    const old = await daysAgo(100, () => authority.issue(['127.0.0.1'], 90));
    const encrypted = createPrivateKey(node.key).export({
      type: 'pkcs8',
      format: 'pem',
      cipher: 'aes-256-cbc',
      passphrase: 'secret',
    }) as string;
    const missing = path.resolve('/nowhere/n.pem');
    expect(problemsOf({ cert: missing })).toBe(`certificate ${missing}: file not found`);
    const ending = `key ${missing}: file not found`;
    expect(problemsOf({ key: missing }).slice(-ending.length)).toBe(ending);
    const key = file('other.key', other.key);
    expect(problemsOf({ key })).toBe(
      `${key} doesn't match the certificate; use the key that was created with the certificate`,
    );
    expect(problemsOf(old)).toMatch(
      /^the certificate expired on .+ \(10 days ago\); get a new one from `quorate cert`/,
    );
    const locked = file('locked.key', encrypted);
    expect(problemsOf({ key: locked })).toMatch(/locked\.key is encrypted, .+openssl pkey/);
    expect(problemsOf({ key: file('no.key', node.cert) })).toMatch(/doesn't contain a PEM private key$/);
    expect(problemsOf({ ca: file('no.crt', 'hello') })).toMatch(/no\.crt doesn't contain a PEM certificate/);
    for (const name of ['cert', 'key', 'ca'])
      expect(problemsOf({ [name]: file('empty', '') })).toMatch(/empty: the file is empty$/);
    const damaged = node.cert.replace(/\n.{20}/, '\nAAAAAAAAAAAAAAAAAAAA');
    expect(problemsOf({ cert: damaged })).toBe('the certificate contains a corrupt certificate');
  });

  it('of a node are rejected if other nodes would not accept them', async () => {
    const files = {
      cert: file('n.crt', node.cert),
      key: file('n.key', node.key),
      ca: file('n-ca.crt', node.ca),
    };
    const settings = (more: object = {}, ca = files.ca): NodeSettings =>
      nodeSettingsSchema.parse({ tls: { ...files, ca }, ...more });
    const load = (given: NodeSettings): unknown => loadNodeCertificates(given, Date.now);
    expect(() => load(settings())).not.toThrow();
    const stranger = await TestAuthority.create('another');
    const wrongCa = settings({}, file('stranger.crt', stranger.cert));
    expect(() => load(wrongCa)).toThrow(
      /isn't signed by the CA in .+stranger\.crt, so other nodes would reject this node/,
    );
    const { cert, key } = await selfSigned();
    const tls = { ...files, cert: file('self.crt', cert), key: file('self.key', key) };
    expect(() => load(settings({ tls }))).toThrow(/self\.crt isn't signed by the CA in .+n-ca\.crt/);
    const elsewhere = settings({ advertiseHost: 'db2.example' });
    expect(() => load(elsewhere)).toThrow(
      /is valid for .*DNS:db1\.example.*, but not for db2\.example, .+quorate cert node db2/,
    );
    expect(() => load(settings({ advertiseHost: 'db1.example' }))).not.toThrow();
  });

  it('that a node would not start with do not replace the current ones', async () => {
    const write = ({ cert, key, ca }: CertificateFiles): CertificateFiles => ({
      cert: file('r.crt', cert),
      key: file('r.key', key),
      ca: file('r-ca.crt', ca),
    });
    const settings = nodeSettingsSchema.parse({ tls: write(node) });
    const [certificates] = loadNodeCertificates(settings, Date.now).list() as [Certificates];
    const stranger = await TestAuthority.create('another');
    const unusable: [Partial<CertificateFiles>, RegExp][] = [
      [{ ca: '' }, /^CA certificate .+ the file is empty$/],
      [{ cert: '' }, /^certificate .+ the file is empty$/],
      [{ ca: stranger.cert }, /^the certificate \S+ isn't signed by the CA in/],
      [await authority.issue(['db2.example']), /but not for 127\.0\.0\.1/],
    ];
    for (const [files, problem] of unusable) {
      write({ ...node, ...files });
      expect(await certificates.reload()).toBe(false);
      expect(certificates.problems).toEqual([expect.stringMatching(problem)]);
      expect(certificates.loaded).toMatchObject(node);
    }
    write(await stranger.issue(['127.0.0.1']));
    expect(await certificates.reload()).toBe(true);
    expect(certificates.problems).toEqual([]);
  });

  it('with a key that is too short for OpenSSL are reported as a problem instead of throwing', async () => {
    const certificates = certificatesOf(node);
    Object.assign(certificates.files, await selfSigned({ signingAlgorithm: SHORT_RSA }));
    expect(await certificates.reload()).toBe(false);
    expect(certificates.problems.join()).toMatch(/^OpenSSL rejected the certificate .+key too small/);
  });
});
