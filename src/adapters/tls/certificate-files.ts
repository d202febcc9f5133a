/**
 * Reads a certificate, its key and CA certificates from PEM files, and checks that they are usable. Each problem is
 * reported as a message that names the file.
 */
import { createPrivateKey, X509Certificate, type KeyObject } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import path from 'node:path';
import { count } from '../../foundation/base/index.js';
import {
  pemCertificatesIn,
  pemOfFile,
  tidyPem,
  whyUnusable,
} from '../../foundation/base/text-files/index.js';

/** Each field is a path, PEM content (if it starts with `-----BEGIN`), or '' for none. */
export interface CertificateFiles {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

export interface LoadedFiles {
  /** The certificate in PEM format, or '' if there is none. */
  readonly cert: string;
  readonly key: string;
  /** The CA certificates in PEM format. If empty, Node.js's built-in CAs are trusted. */
  readonly ca: string;
  /** This process's certificate, followed by its intermediate certificates. */
  readonly chain: readonly X509Certificate[];
  readonly authorities: readonly X509Certificate[];
  readonly path: CertificatePath;
}

export type ReadFiles =
  | { readonly ok: true; readonly files: LoadedFiles }
  | { readonly ok: false; readonly problems: readonly string[] };

const ENCRYPTED = /BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED/;
const PURPOSES = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' } as const;
const DAY_MS = 86_400_000;

export function readCertificateFiles(from: CertificateFiles, nowMs: number): ReadFiles {
  const problems: string[] = [];
  const cert = readText(from.cert, 'certificate', problems);
  const key = readText(from.key, 'key', problems);
  const ca = readText(from.ca, 'CA certificate', problems);
  const chain = parseCertificates(cert, nameOf(from.cert, 'the certificate'), problems);
  const authorities = parseCertificates(ca, nameOf(from.ca, 'the CA certificate'), problems);
  const [own] = chain;
  const privateKey = key === '' ? null : parseKey(key, nameOf(from.key, 'the key'), problems);
  if (own !== undefined) {
    const name = nameOf(from.cert, 'the certificate');
    if (privateKey !== null && !own.checkPrivateKey(privateKey)) {
      problems.push(
        `${nameOf(from.key, 'the key')} doesn't match ${name}; use the key that was created with the certificate`,
      );
    }
    checkTime(own, name, nowMs, problems);
  }
  const found = findPath(chain, authorities, nowMs);
  const issuers = found.certificates.slice(1);
  for (const issuer of issuers) {
    const file = authorities.includes(issuer) ? from.ca : from.cert;
    const name = `the CA certificate "${oneLine(issuer.subject)}" in ${nameOf(file, 'the chain')}`;
    checkTime(issuer, name, nowMs, problems);
  }
  if (!found.isTrusted) checkRoots(authorities, nameOf(from.ca, 'the CA certificate'), nowMs, problems);
  if (problems.length > 0) return { ok: false, problems };
  return { ok: true, files: { cert, key, ca, chain, authorities, path: found } };
}

/**
 * Checks that the CA file has a root that is currently valid, because a handshake trusts only chains that end at one.
 */
function checkRoots(
  authorities: readonly X509Certificate[],
  name: string,
  nowMs: number,
  problems: string[],
): void {
  const last = authorities.at(-1);
  if (last === undefined) return;
  const roots = authorities.filter(isRoot);
  if (roots.length === 0) {
    problems.push(
      `${name} has no root certificate, and an intermediate CA alone isn't trusted; append the certificate of ` +
        `"${oneLine(last.issuer)}" and the rest of its chain, up to the root`,
    );
    return;
  }
  const outdated: string[] = [];
  for (const root of roots) checkTime(root, `"${oneLine(root.subject)}" in ${name}`, nowMs, outdated);
  if (outdated.length === roots.length) problems.push(...outdated);
}

/** Formats a subject or issuer. Node.js puts each part on its own line, and omits the name if it is empty. */
export function oneLine(name: string | undefined): string {
  return (name ?? '').replaceAll('\n', ', ');
}

/** A certificate without an extended key usage is valid for every purpose. */
export function hasPurpose(certificate: X509Certificate, purpose: keyof typeof PURPOSES): boolean {
  return (certificate.keyUsage as readonly string[] | undefined)?.includes(PURPOSES[purpose]) ?? true;
}

/** Whether the certificate is valid for a host name or an IP address. */
export function isValidFor(certificate: X509Certificate, host: string): boolean {
  return (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined;
}

/**
 * Whether the certificate is for a node. Client certificates come from the same CA, but only node certificates have the
 * `serverAuth` purpose. Some certificates list no purposes at all, which is the default of `openssl x509 -req`. Such a
 * certificate counts as a node certificate only if its subject alternative names include a host name or an IP address.
 */
export function isNodeCertificate(certificate: X509Certificate): boolean {
  if ((certificate.keyUsage as unknown) !== undefined) return hasPurpose(certificate, 'serverAuth');
  return /(^|, )(DNS|IP Address):/.test(certificate.subjectAltName ?? '');
}

export function isPem(text: string): boolean {
  return text.trimStart().startsWith('-----BEGIN');
}

/** `fallback` is the name to use for inline PEM content. */
export function nameOf(fileOrPem: string, fallback: string): string {
  return isPem(fileOrPem) ? fallback : path.resolve(fileOrPem);
}

function readText(fileOrPem: string, what: string, problems: string[]): string {
  if (fileOrPem === '' || isPem(fileOrPem)) return tidyPem(fileOrPem);
  const file = path.resolve(fileOrPem);
  try {
    return pemOfFile(readFileSync(file));
  } catch (error) {
    problems.push(`${what} ${file}: ${whyUnusable(error)}`);
    return '';
  }
}

function parseCertificates(pem: string, name: string, problems: string[]): X509Certificate[] {
  if (pem === '') return [];
  try {
    const found = pemCertificatesIn(pem).map((one) => new X509Certificate(one));
    if (found.length === 0)
      problems.push(`${name} doesn't contain a PEM certificate (-----BEGIN CERTIFICATE-----)`);
    return found;
  } catch {
    problems.push(`${name} contains a corrupt certificate`);
    return [];
  }
}

function parseKey(pem: string, name: string, problems: string[]): KeyObject | null {
  if (ENCRYPTED.test(pem)) {
    problems.push(
      `${name} is encrypted, which isn't supported; save it without a password ` +
        '(openssl pkey -in ENCRYPTED -out PLAIN), readable only by this user',
    );
    return null;
  }
  try {
    return createPrivateKey(pem);
  } catch {
    problems.push(`${name} doesn't contain a PEM private key`);
    return null;
  }
}

function checkTime(certificate: X509Certificate, name: string, nowMs: number, problems: string[]): void {
  const toMs = Date.parse(certificate.validTo);
  if (nowMs > toMs) {
    const days = Math.floor((nowMs - toMs) / DAY_MS);
    problems.push(
      `${name} expired on ${certificate.validTo} (${count(days, 'day')} ago); get a new one from \`quorate cert\` or its original issuer`,
    );
  } else if (nowMs < Date.parse(certificate.validFrom)) {
    problems.push(`${name} is not valid before ${certificate.validFrom}; check this machine's clock`);
  }
}

// The path from a certificate to a root CA, used to report which certificate expires first and what is missing. All
// other validation is left to OpenSSL (node-tls.ts).

export interface CertificatePath {
  /** The certificate itself, followed by its known issuers. */
  readonly certificates: readonly X509Certificate[];
  /** Whether it ends at a root in the CA file. */
  readonly isTrusted: boolean;
}

export function isRoot({ subject, issuer }: X509Certificate): boolean {
  return subject === issuer;
}

/** When the earliest of these certificates expires, or Infinity if there are none. */
export function expiryMsOf(certificates: readonly X509Certificate[]): number {
  return Math.min(...certificates.map(({ validTo }) => Date.parse(validTo)));
}

/**
 * Finds the best path to a root. `chain` is the certificate and its intermediates. A renewed or cross-signed CA allows
 * several paths. Trusted paths are preferred, then paths that are already valid, and then the path that expires last.
 */
function findPath(
  chain: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
  nowMs: number,
): CertificatePath {
  const issuers = [...authorities, ...chain.slice(1)];
  const hasBegun = ({ certificates }: CertificatePath): boolean =>
    certificates.every(({ validFrom }) => Date.parse(validFrom) <= nowMs);
  const bestFirst = (a: CertificatePath, b: CertificatePath): number =>
    Number(b.isTrusted) - Number(a.isTrusted) ||
    Number(hasBegun(b)) - Number(hasBegun(a)) ||
    expiryMsOf(b.certificates) - expiryMsOf(a.certificates);
  const extend = (certificates: readonly X509Certificate[]): CertificatePath => {
    const last = certificates.at(-1);
    if (last === undefined) return { certificates, isTrusted: false };
    if (isRoot(last) && includes(authorities, last)) return { certificates, isTrusted: true };
    const longer = issuers
      .filter(
        (next) => !includes(certificates, next) && last.checkIssued(next) && last.verify(next.publicKey),
      )
      .map((next) => extend([...certificates, next]));
    return longer.sort(bestFirst)[0] ?? { certificates, isTrusted: false };
  };
  return extend(chain.slice(0, 1));
}

function includes(certificates: readonly X509Certificate[], wanted: X509Certificate): boolean {
  return certificates.some(({ fingerprint256 }) => fingerprint256 === wanted.fingerprint256);
}
