/**
 * `quorate cert`: creates a certificate authority (CA), and certificates for nodes and clients. It is for users without
 * their own CA, and works offline.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { isIP } from 'node:net';
import path from 'node:path';
import { InvalidArgumentError, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { pemCertificatesIn } from '../../foundation/base/text-files/index.js';
import { countBetween } from '../runtime/arguments.js';
import type { KeyAndCertificate, Platform } from '../runtime/cli-deps.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT_HELP } from '../runtime/exit-codes.js';
import { readPemFile } from '../runtime/user-files.js';

const HELP = `
Use one CA per cluster, because a cluster trusts every certificate that its CA has signed. Don't store ca.key on the nodes:
anyone who has it can issue certificates. To enable TLS or switch to another CA, see docs/operations/security.md.`;

const CA_DAYS = 3_650;
const DAYS = 825;
const DAYS_MAX = 36_500;
const HOST =
  /^(?=.{1,253}$)(\*\.)?([A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?\.)*[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?$/;
const NAME = /^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/;
/** The names that reach a node from its own machine. */
const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];

interface Options {
  readonly dir: string;
  readonly days: number;
  readonly overwrite?: boolean;
}

export function define(cert: Command, { deps }: CommandSetup): void {
  cert.addHelpText('after', HELP);
  const withOptions = (command: Command, days: number, ...examples: readonly string[]): Command =>
    withExamples(command, ...examples)
      .option('--dir <DIR>', 'directory for certificates and keys, including ca.crt and ca.key', 'certs')
      .option('--days <COUNT>', 'how long the certificate is valid', countBetween(1, DAYS_MAX), days)
      .option('--overwrite', 'overwrite existing files')
      .addHelpText('after', `\n${EXIT_HELP}`);

  withOptions(
    cert.command('ca').description('create a certificate authority (CA): ca.crt and ca.key'),
    CA_DAYS,
    'quorate cert ca',
  )
    .option('--name <NAME>', 'name in the certificate (default: Quorate CA, with the date)')
    .action(async ({ dir, days, overwrite, name = defaultName() }: Options & { readonly name?: string }) => {
      const { makeAuthority } = await deps.loadCertificateMaker();
      const files = write(
        await deps.loadPlatform(),
        dir,
        'ca',
        await makeAuthority(name, days),
        overwrite === true,
      );
      deps.print(`${files.cert}  for all nodes and clients`);
      deps.print(`${files.key}  signs certificates; keep it in a safe place, not on the nodes`);
    });

  withOptions(
    cert.command('node').description('create a node certificate'),
    DAYS,
    'quorate cert node db1.example.com',
    'quorate cert node 10.0.0.1 db1 db1.example.com  # list every name used to reach the node',
  )
    .argument(
      '<HOST...>',
      'host names and IP addresses that clients and other nodes use to reach the node',
      hostNames,
    )
    .action(async (hosts: readonly string[], { dir, days, overwrite }: Options) => {
      const [name = ''] = hosts;
      const { issueCertificate } = await deps.loadCertificateMaker();
      const request = { name, hosts: [...new Set([...hosts, ...LOCAL_HOSTS])], days };
      const issued = await issueCertificate(readAuthority(dir), request);
      const files = write(
        await deps.loadPlatform(),
        dir,
        name.replaceAll(':', '-').replace('*', '_'),
        issued,
        overwrite === true,
      );
      const ca = path.join(dir, 'ca.crt');
      deps.print(`${files.cert}, ${files.key}`);
      deps.printError(`  next: copy these files and ${ca} to the node, and start it with these flags:`);
      deps.printError(`    --tls-cert ${files.cert} --tls-key ${files.key} --tls-ca ${ca}`);
    });

  withOptions(
    cert.command('client').description('create a client certificate'),
    DAYS,
    'quorate cert client alice',
  )
    .argument('<NAME>', 'name of the user or program', clientName)
    .action(async (name: string, { dir, days, overwrite }: Options) => {
      const { issueCertificate } = await deps.loadCertificateMaker();
      const issued = await issueCertificate(readAuthority(dir), { name, hosts: [], days });
      const files = write(await deps.loadPlatform(), dir, `client.${name}`, issued, overwrite === true);
      deps.print(`${files.cert}, ${files.key}`);
    });

  withExamples(
    cert.command('show').description('show the contents of certificates'),
    'quorate cert show certs/ca.crt certs/db1.example.com.crt',
  )
    .argument('<FILE...>', 'PEM files')
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action((files: readonly string[]) => {
      for (const file of files) describe(file).forEach((line) => deps.print(line));
    });
}

/** The CA's default name. It includes the date, so that an old and a new CA can be told apart. */
function defaultName(): string {
  return `Quorate CA ${new Date().toISOString().slice(0, 10)}`;
}

/** Collects the values of a repeated argument. */
function hostNames(word: string, before: readonly string[] | undefined): readonly string[] {
  if (isIP(word) === 0 && !HOST.test(word)) {
    throw new InvalidArgumentError('Expected a host name or an IP address, without a port.');
  }
  return [...(before ?? []), word];
}

function clientName(word: string): string {
  if (NAME.test(word)) return word;
  throw new InvalidArgumentError('A name can contain only letters, digits and these characters: . _ @ -');
}

function readAuthority(dir: string): KeyAndCertificate {
  const next = 'create a CA with `quorate cert ca`, or pass the directory of your CA with --dir DIR';
  const [certFile, keyFile] = [path.join(dir, 'ca.crt'), path.join(dir, 'ca.key')];
  const [cert] = readCertificates(certFile, next);
  const key = readPemFile(keyFile, next);
  const problem = keyProblem(key, cert, certFile);
  if (problem !== null) throw new QuorateError('INVALID_ARGUMENT', `${keyFile} ${problem}`, { next });
  return { cert: cert.toString(), key };
}

function keyProblem(key: string, cert: X509Certificate, certFile: string): string | null {
  try {
    return cert.checkPrivateKey(createPrivateKey(key)) ? null : `doesn't match ${certFile}`;
  } catch {
    return "doesn't contain an unencrypted PEM private key";
  }
}

function readCertificates(file: string, next: string): [X509Certificate, ...X509Certificate[]] {
  const unusable = (why: string): QuorateError =>
    new QuorateError('INVALID_ARGUMENT', `${file} ${why}`, { next });
  const [first, ...others] = pemCertificatesIn(readPemFile(file, next));
  if (first === undefined) throw unusable("doesn't contain a PEM certificate");
  try {
    return [new X509Certificate(first), ...others.map((pem) => new X509Certificate(pem))];
  } catch {
    throw unusable('contains a corrupt certificate');
  }
}

/**
 * Writes a certificate and its key, and returns their paths. Only the current user can read the key. Both files are
 * fully written before either is renamed into place.
 */
function write(
  platform: Platform,
  dir: string,
  name: string,
  { cert, key }: KeyAndCertificate,
  overwrite: boolean,
): KeyAndCertificate {
  const files = { cert: path.join(dir, `${name}.crt`), key: path.join(dir, `${name}.key`) };
  const existing = [files.cert, files.key].find((file) => existsSync(file));
  if (existing !== undefined && !overwrite) {
    throw new QuorateError('REJECTED', `${existing} already exists`, {
      next: 'pass --overwrite to replace it, or use a different --dir',
    });
  }
  platform.makeDirectory(dir);
  platform.writeFiles({ file: files.key, content: key, mode: 0o600 }, { file: files.cert, content: cert });
  return files;
}

function describe(file: string): string[] {
  return readCertificates(file, 'specify the .crt or .pem file, not the key file').flatMap((certificate) => {
    const { subject, issuer, subjectAltName, validTo, ca, fingerprint256 } = certificate;
    return [
      `${file}: ${oneLine(subject)}${ca ? ', a CA' : ''}`,
      `  for      ${subjectAltName ?? (ca ? 'signing certificates' : 'a client')}`,
      `  from     ${oneLine(issuer)}`,
      `  until    ${validTo}`,
      `  SHA-256  ${fingerprint256}`,
    ];
  });
}

function oneLine(name: string): string {
  return name.replaceAll('\n', ', ');
}
