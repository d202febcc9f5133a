/** The options by which a command logs in. None takes a secret itself: others can read command lines. */
import { Option, type Command } from 'commander';

export interface LoginFlags {
  readonly user?: string | undefined;
  readonly passwordFile?: string | undefined;
  readonly tokenFile?: string | undefined;
}

export function withLoginOptions(command: Command): Command {
  return command
    .addOption(
      new Option(
        '--user <NAME>',
        'log in; asks for the password, unless a file or QUORATE_PASSWORD has it',
      ).env('QUORATE_USER'),
    )
    .addOption(new Option('--password-file <FILE>', 'file with the password').env('QUORATE_PASSWORD_FILE'))
    .addOption(
      new Option('--token-file <FILE>', 'log in with the token in this file, or in QUORATE_TOKEN').env(
        'QUORATE_TOKEN_FILE',
      ),
    );
}
