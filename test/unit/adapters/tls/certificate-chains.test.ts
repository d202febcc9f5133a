/** A node checks its whole certificate chain as strictly as a handshake does, at startup and on reload. */
import 'reflect-metadata';
import { KeyObject, webcrypto } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import {
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  Extension,
  KeyUsageFlags,
  KeyUsagesExtension,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { afterAll, describe, expect, it } from 'vitest';

import { issueCertificate, makeAuthority } from '../../../../src/adapters/certificates/index.js';
import type { Certificates } from '../../../../src/adapters/tls/certificates.js';
import { certificateProblem, loadNodeCertificates } from '../../../../src/adapters/tls/node-tls.js';
import { nodeSettingsSchema, type NodeSettings } from '../../../../src/foundation/settings/index.js';
import { certificatesOf, daysAgo } from '../../../support/certificates.js';

const ECDSA = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const DAY_MS = 86_400_000;
const CA = new BasicConstraintsExtension(true, undefined, true);
const HOST = new SubjectAlternativeNameExtension([{ type: 'dns', value: 'db1.example' }]);
const SERVER_ONLY = new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth]);
const CLIENT_ONLY = new ExtendedKeyUsageExtension([ExtendedKeyUsage.clientAuth]);
/** Name constraints that permit only DNS names in `org`. */
const ONLY_ORG = new Extension('2.5.29.30', true, Buffer.from('3009a007300582036f7267', 'hex'));
const UNKNOWN_CRITICAL = new Extension('1.2.3.4', true, Buffer.from('0500', 'hex'));

interface Issued {
  readonly name: string;
  readonly pem: string;
  readonly keys: webcrypto.CryptoKeyPair;
}

interface Shape {
  readonly extensions?: Extension[];
  readonly days?: number;
  readonly keys?: webcrypto.CryptoKeyPair;
}

async function issue(name: string, issuer: Issued | null, shape: Shape): Promise<Issued> {
  const keys = shape.keys ?? (await webcrypto.subtle.generateKey(ECDSA, true, ['sign', 'verify']));
  const made = await X509CertificateGenerator.create({
    subject: `CN=${name}`,
    issuer: `CN=${issuer?.name ?? name}`,
    notBefore: new Date(Date.now() - 100 * DAY_MS),
    notAfter: new Date(Date.now() + (shape.days ?? 100) * DAY_MS),
    publicKey: keys.publicKey,
    signingKey: (issuer?.keys ?? keys).privateKey,
    signingAlgorithm: ECDSA,
    extensions: shape.extensions ?? [CA],
  });
  return { name, pem: `${made.toString('pem')}\n`, keys };
}

type Chain = Record<'root' | 'middle' | 'node', Issued>;
type Shapes = Partial<Record<keyof Chain, Shape>>;

async function makeChain(shapes: Shapes = {}): Promise<Chain> {
  const root = await issue('root', null, { ...shapes.root });
  const middle = await issue('middle', root, { ...shapes.middle });
  return { root, middle, node: await issue('db1.example', middle, { extensions: [HOST], ...shapes.node }) };
}

const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-chains-'));
afterAll(() => rmSync(directory, { recursive: true }));

/** Writes the node's files, and returns its settings. */
function install({ root, middle, node }: Chain, ca = [root], intermediates = [middle]): NodeSettings {
  const tls = {
    cert: path.join(directory, 'n.crt'),
    key: path.join(directory, 'n.key'),
    ca: path.join(directory, 'ca.crt'),
  };
  writeFileSync(tls.cert, [node, ...intermediates].map(({ pem }) => pem).join(''));
  writeFileSync(tls.key, KeyObject.from(node.keys.privateKey).export({ type: 'pkcs8', format: 'pem' }));
  writeFileSync(tls.ca, ca.map(({ pem }) => pem).join(''));
  return nodeSettingsSchema.parse({ tls, advertiseHost: 'db1.example' });
}

function load(settings: NodeSettings): Certificates {
  return loadNodeCertificates(settings, Date.now).list()[0] as Certificates;
}

function daysLeft({ expiresMs }: Certificates): number {
  return Math.round((expiresMs - Date.now()) / DAY_MS);
}

describe('a chain of certificates', () => {
  it('is accepted with the intermediate in either file', async () => {
    const chain = await makeChain();
    expect(await certificateProblem(install(chain))).toBeNull();
    expect(await certificateProblem(install(chain, [chain.middle, chain.root], []))).toBeNull();
  });

  it.each<[string, Shapes, RegExp]>([
    [
      'no clientAuth',
      { node: { extensions: [HOST, SERVER_ONLY] } },
      /lacks the extended key usage clientAuth/,
    ],
    [
      'no serverAuth',
      { node: { extensions: [HOST, CLIENT_ONLY] } },
      /lacks the extended key usage serverAuth/,
    ],
    ['only a common name', { node: { extensions: [] } }, /as a client certificate/],
    ['an expired intermediate', { middle: { days: -1 } }, /"CN=middle" in \S+n\.crt expired on/],
    ['an expired root', { root: { days: -1 } }, /"CN=root" in \S+ca\.crt expired on/],
    [
      'an intermediate for servers only',
      { middle: { extensions: [CA, SERVER_ONLY] } },
      /as a client: INVALID_PURPOSE/,
    ],
    ['an intermediate that is not a CA', { middle: { extensions: [] } }, /test handshake/],
    [
      'too many levels',
      { root: { extensions: [new BasicConstraintsExtension(true, 0, true)] } },
      /path length/,
    ],
    ['a host outside the name constraints', { middle: { extensions: [CA, ONLY_ORG] } }, /permitted subtree/],
    [
      'an unknown critical extension',
      { node: { extensions: [HOST, UNKNOWN_CRITICAL] } },
      /critical extension/,
    ],
    [
      'a key that may not sign',
      { node: { extensions: [HOST, new KeyUsagesExtension(KeyUsageFlags.cRLSign)] } },
      /test handshake/,
    ],
  ])('with %s is rejected at startup and on reload', async (_, shapes, problem) => {
    const certificates = load(install(await makeChain()));
    const { loaded } = certificates;
    expect(await certificateProblem(install(await makeChain(shapes)))).toMatch(problem);
    expect(await certificates.reload()).toBe(false);
    expect(certificates.problems.join()).toMatch(problem);
    expect(certificates.loaded).toBe(loaded);
  });

  it('is rejected with the name of the missing root or intermediate', async () => {
    const chain = await makeChain();
    const noRoot = /has no root certificate.+"CN=root"/;
    expect(await certificateProblem(install(chain, [chain.middle], []))).toMatch(noRoot);
    expect(() => certificatesOf({ ca: chain.middle.pem })).toThrow(noRoot);
    expect(await certificateProblem(install(chain, [chain.root], []))).toMatch(/its chain needs "CN=middle"/);
  });

  it('expires with its root, unless the root was renewed', async () => {
    const chain = await makeChain({ root: { days: 5 } });
    expect(daysLeft(load(install(chain)))).toBe(5);
    const expired = await issue('root', null, { keys: chain.root.keys, days: -1 });
    const renewed = await issue('root', null, { keys: chain.root.keys, days: 50 });
    const settings = install(chain, [expired, renewed]);
    expect(await certificateProblem(settings)).toBeNull();
    expect(daysLeft(load(settings))).toBe(50);
  });

  it('expires with a CA that is only used to check clients', async () => {
    const clients = await issue('clients', null, { days: 3 });
    expect(daysLeft(certificatesOf(install(await makeChain(), [clients]).tls))).toBe(3);
  });

  it('is not issued by an expired CA', async () => {
    const authority = await daysAgo(10, () => makeAuthority('old', 5));
    await expect(issueCertificate(authority, { name: 'n', hosts: [], days: 1 })).rejects.toThrow(
      'the CA expired',
    );
  });
});
