/**
 * Creates a CA certificate, and node and client certificates signed by that CA, along with their keys. Everything is in
 * PEM format.
 */
// @peculiar/x509 requires this package to be loaded first.
import 'reflect-metadata';
import { createPrivateKey, randomBytes, webcrypto } from 'node:crypto';
import { isIP } from 'node:net';
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  KeyUsageFlags,
  KeyUsagesExtension,
  PemConverter,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { QuorateError } from '../../foundation/base/errors/index.js';

/** ECDSA with P-256 has small keys and fast handshakes. */
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const;
const DAY_MS = 86_400_000;
/** Certificates are backdated by this much, because other machines' clocks may be behind. */
const CLOCK_TOLERANCE_MS = 3_600_000;

export interface KeyAndCertificate {
  readonly cert: string;
  readonly key: string;
}

export interface CertificateRequest {
  readonly name: string;
  /** The node's host names and IP addresses. Empty for a client certificate. */
  readonly hosts: readonly string[];
  readonly days: number;
}

export async function makeAuthority(name: string, days: number): Promise<KeyAndCertificate> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    ...datesOf(days),
    name: [{ CN: [name] }],
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new BasicConstraintsExtension(true, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { cert: pemOf(certificate), key: await keyPem(keys.privateKey) };
}

/** Throws INVALID_ARGUMENT if `authority` has expired or its key type isn't supported. */
export async function issueCertificate(
  authority: KeyAndCertificate,
  { name, hosts, days }: CertificateRequest,
): Promise<KeyAndCertificate> {
  const issuer = new X509Certificate(authority.cert);
  if (issuer.notAfter.getTime() <= Date.now()) {
    throw new QuorateError('INVALID_ARGUMENT', `the CA expired on ${issuer.notAfter.toISOString()}`, {
      next: 'create a new CA with `quorate cert ca`',
    });
  }
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const isNode = hosts.length > 0;
  // A node acts as both a TLS server and a TLS client of other nodes, so its certificate has both purposes. A client's
  // certificate has only `clientAuth`.
  const purposes = isNode
    ? [ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]
    : [ExtendedKeyUsage.clientAuth];
  const names = hosts.map((host) => ({
    type: isIP(host) === 0 ? ('dns' as const) : ('ip' as const),
    value: host,
  }));
  const dates = datesOf(days);
  const certificate = await X509CertificateGenerator.create({
    ...dates,
    notAfter: new Date(Math.min(dates.notAfter.getTime(), issuer.notAfter.getTime())),
    subject: [{ CN: [name] }],
    issuer: issuer.subjectName,
    publicKey: keys.publicKey,
    signingKey: await signingKeyOf(authority.key),
    signingAlgorithm: ALGORITHM,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
      new ExtendedKeyUsageExtension(purposes),
      ...(isNode ? [new SubjectAlternativeNameExtension(names)] : []),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
      await AuthorityKeyIdentifierExtension.create(issuer.publicKey),
    ],
  });
  return { cert: pemOf(certificate), key: await keyPem(keys.privateKey) };
}

function datesOf(days: number): { serialNumber: string; notBefore: Date; notAfter: Date } {
  const nowMs = Date.now();
  // The serial number must be positive, so its first bit must be 0.
  const serialNumber = `01${randomBytes(15).toString('hex')}`;
  return {
    serialNumber,
    notBefore: new Date(nowMs - CLOCK_TOLERANCE_MS),
    notAfter: new Date(nowMs + days * DAY_MS),
  };
}

function pemOf(certificate: X509Certificate): string {
  return `${certificate.toString('pem')}\n`;
}

async function keyPem(key: webcrypto.CryptoKey): Promise<string> {
  return `${PemConverter.encode(await webcrypto.subtle.exportKey('pkcs8', key), 'PRIVATE KEY')}\n`;
}

function signingKeyOf(pem: string): Promise<webcrypto.CryptoKey> {
  const key = createPrivateKey(pem);
  if (key.asymmetricKeyDetails?.namedCurve !== 'prime256v1') {
    throw new QuorateError('INVALID_ARGUMENT', "the CA's key wasn't created by `quorate cert ca`", {
      next: "this key type isn't supported; sign the certificates with the tool that created the CA",
    });
  }
  const bytes = key.export({ type: 'pkcs8', format: 'der' });
  return webcrypto.subtle.importKey('pkcs8', bytes, ALGORITHM, false, ['sign']);
}
