/** A test CA and the certificates that it issues. All are PEM strings, which settings accept in place of file paths. */
import 'reflect-metadata';
import { KeyObject, webcrypto } from 'node:crypto';
import { SubjectAlternativeNameExtension, X509CertificateGenerator } from '@peculiar/x509';
import { vi } from 'vitest';

import { issueCertificate, makeAuthority } from '../../src/adapters/certificates/index.js';
import type { CertificateFiles } from '../../src/adapters/tls/certificate-files.js';
import { Certificates, type TlsFiles } from '../../src/adapters/tls/certificates.js';

const ECDSA = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };

export class TestAuthority {
  private constructor(private readonly own: { readonly cert: string; readonly key: string }) {}

  static async create(name = 'test CA'): Promise<TestAuthority> {
    return new TestAuthority(await makeAuthority(name, 10_000));
  }

  get cert(): string {
    return this.own.cert;
  }

  /** Issues a client certificate if `hosts` is empty. */
  async issue(hosts: readonly string[] = [], days = 30): Promise<CertificateFiles> {
    return { ...(await issueCertificate(this.own, { name: 'test', hosts, days })), ca: this.cert };
  }
}

interface SelfSignedOptions {
  /** By default, the certificate has no host name. */
  readonly host?: string;
  readonly signingAlgorithm?: webcrypto.EcKeyGenParams | webcrypto.RsaHashedKeyGenParams;
}

/** Creates a self-signed certificate that specifies no key usages. */
export async function selfSigned(
  options: SelfSignedOptions = {},
): Promise<{ readonly cert: string; readonly key: string }> {
  const { host, signingAlgorithm = ECDSA } = options;
  const keys = await webcrypto.subtle.generateKey(signingAlgorithm, true, ['sign', 'verify']);
  const made = await X509CertificateGenerator.createSelfSigned({
    name: `CN=${host ?? 'self-signed'}`,
    keys,
    signingAlgorithm,
    extensions:
      host === undefined ? [] : [new SubjectAlternativeNameExtension([{ type: 'dns', value: host }])],
  });
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }) as string;
  return { cert: made.toString('pem'), key };
}

/** Runs a function with the clock set this many days back. */
export async function daysAgo<T>(days: number, run: () => Promise<T>): Promise<T> {
  vi.useFakeTimers({ now: Date.now() - days * 86_400_000, toFake: ['Date'] });
  try {
    return await run();
  } finally {
    vi.useRealTimers();
  }
}

/** `wallMs` is a time at which the certificates are valid. */
export function certificatesOf({ cert = '', key = '', ca = '' }: TlsFiles, wallMs = Date.now): Certificates {
  return new Certificates({ cert, key, ca }, wallMs);
}
