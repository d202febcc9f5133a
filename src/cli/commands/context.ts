/**
 * `quorate context`: saves a cluster's addresses and certificates under a name, so that you don't have to pass them to
 * every command.
 */
import path from 'node:path';
import { InvalidArgumentError, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import { alignColumns } from '../output/tables.js';
import {
  endpoints,
  tlsFilesOf,
  withLoginOptions,
  withTlsOptions,
  type LoginFlags,
  type TlsOptions,
} from '../runtime/arguments.js';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { contextNamed, readContexts, writeContexts, type Contexts } from '../runtime/contexts.js';
import { EXIT_HELP } from '../runtime/exit-codes.js';

const HELP = `
All other commands use the current context, unless --context or QUORATE_CONTEXT selects a different one. A context also
remembers the addresses of all nodes, so it keeps working after its original endpoints are gone.`;

const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;

export function define(context: Command, { deps }: CommandSetup): void {
  context.addHelpText('after', HELP);
  const findFile = async (): Promise<string> => {
    const file = await deps.findContextsFile();
    if (file !== null) return file;
    throw new QuorateError('REJECTED', "can't store contexts because this user has no home directory", {
      next: 'set the environment variable QUORATE_CONTEXTS to a file path',
    });
  };

  withTlsOptions(
    withExamples(
      withLoginOptions(
        context.command('set').description('create or update a context, and make it the current one'),
      ),
      'quorate context set test --endpoint 10.0.0.1:7600,10.0.0.2:7600',
      'quorate context set shop --endpoint 10.0.1.1:7600 --tls-ca certs/ca.crt --user alice',
    )
      .argument('<NAME>', 'name of the context', contextName)
      .requiredOption(
        '--endpoint <A,B,…>',
        "gRPC addresses of one or more of the cluster's nodes",
        endpoints,
      ),
  )
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(
      async (name: string, options: TlsOptions & LoginFlags & { readonly endpoint: readonly string[] }) => {
        const files = tlsFilesOf(options);
        if (files !== null) await deps.useTls(files);
        const file = await findFile();
        const known = readContexts(file);
        const { user, passwordFile, tokenFile } = options;
        const login = { user, ...withAbsolutePaths({ passwordFile, tokenFile }) };
        const added = {
          endpoints: options.endpoint,
          nodes: [],
          tls: files && withAbsolutePaths(files),
          login,
        };
        writeContexts(await deps.loadPlatform(), file, {
          current: name,
          contexts: { ...known.contexts, [name]: added },
        });
        deps.print(`${name} is the current context`);
      },
    );

  withExamples(context.command('use').description('switch to another context'), 'quorate context use test')
    .argument('<NAME>', 'name of the context')
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(async (name: string) => {
      const file = await findFile();
      const known = readContexts(file);
      contextNamed(known, name);
      writeContexts(await deps.loadPlatform(), file, { ...known, current: name });
      deps.print(`${name} is the current context`);
    });

  withExamples(context.command('remove').description('remove a context'), 'quorate context remove test')
    .argument('<NAME>', 'name of the context')
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(async (name: string) => {
      const file = await findFile();
      const { current, contexts } = readContexts(file);
      contextNamed({ current, contexts }, name);
      const others = Object.fromEntries(Object.entries(contexts).filter(([other]) => other !== name));
      writeContexts(await deps.loadPlatform(), file, {
        current: current === name ? '' : current,
        contexts: others,
      });
    });

  withExamples(context.command('list').description('show all contexts'), 'quorate context list')
    .option('--json', 'print as JSON')
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(async ({ json }: { readonly json?: boolean }) => {
      const file = await findFile();
      const known = readContexts(file);
      if (json === true) deps.print(JSON.stringify(known, null, 2));
      else describe(known).forEach((line) => deps.print(line));
    });
}

function contextName(word: string): string {
  if (NAME.test(word)) return word;
  throw new InvalidArgumentError(
    'A name has at most 64 characters and starts with a letter or digit. It can also contain these characters: . _ -',
  );
}

/** Makes the paths absolute, because the next command may run in a different working directory. */
function withAbsolutePaths(files: object): Record<string, string> {
  return Object.fromEntries(
    Object.entries(files).flatMap(([name, file]) =>
      file === undefined ? [] : [[name, path.resolve(String(file))]],
    ),
  );
}

function describe({ current, contexts }: Contexts): string[] {
  const rows = Object.entries(contexts).map(([name, { endpoints: addresses, tls, login }]) => [
    name === current ? '*' : '',
    name,
    addresses.join(','),
    tls === null ? 'no' : (tls.ca ?? 'yes'),
    login?.user ?? '',
  ]);
  return rows.length === 0
    ? ['there are no contexts']
    : alignColumns([['', 'name', 'endpoints', 'TLS', 'user'], ...rows]);
}
