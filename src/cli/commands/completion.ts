/** `quorate completion`: generates a shell's completion script from the command tree. */
import { Argument, Command, type Option } from 'commander';
import { withExamples, type CommandSetup } from '../runtime/command-setup.js';
import { EXIT_HELP } from '../runtime/exit-codes.js';

export function define(completion: Command, { deps, defineAll }: CommandSetup): void {
  withExamples(
    completion,
    'source <(quorate completion bash)                                    # bash; add to ~/.bashrc to keep it',
    'source <(quorate completion zsh)                                     # zsh; add to ~/.zshrc, after compinit, to keep it',
    'quorate completion fish > ~/.config/fish/completions/quorate.fish    # fish, permanently',
  )
    .addArgument(new Argument('<SHELL>', 'name of the shell').choices(SHELLS))
    .addHelpText('after', `\n${EXIT_HELP}`)
    .action(async (shell: Shell) => {
      const program = new Command('quorate').option('--version', 'print the version');
      await defineAll(program);
      deps.print(completionScript(shell, flattenCommands(program)));
    });
}

export interface Choice {
  readonly word: string;
  readonly help: string;
}

export interface CommandNode {
  /** The words of the command, without the program's name. */
  readonly path: readonly string[];
  readonly commands: readonly Choice[];
  /** The values that the command's arguments accept, if there is a fixed list. */
  readonly values: readonly Choice[];
  readonly flags: readonly Choice[];
  /** Flags that take a value. */
  readonly valued: readonly string[];
}

/** Lists `command` itself first, then its subcommands at every depth. */
export function flattenCommands(command: Command, path: readonly string[] = []): CommandNode[] {
  const options = command.options.filter(({ hidden }) => !hidden);
  const node = {
    path,
    commands: command.commands.map((child) => ({ word: child.name(), help: child.description() })),
    values: command.registeredArguments.flatMap(({ argChoices = [], description }) =>
      argChoices.map((word) => ({ word, help: description })),
    ),
    flags: [
      ...options.map((option) => ({ word: flagOf(option), help: option.description })),
      { word: '--help', help: 'show help' },
    ],
    valued: options.filter(({ required }) => required).map(flagOf),
  };
  return [node, ...command.commands.flatMap((child) => flattenCommands(child, [...path, child.name()]))];
}

function flagOf({ long, short }: Option): string {
  return long ?? short ?? '';
}

const SHELLS = ['bash', 'zsh', 'fish'] as const;
export type Shell = (typeof SHELLS)[number];

/**
 * All completion scripts work the same way. They join the command names typed so far into a path, such as `node/show`,
 * and offer that path's subcommands and flags. After a flag that takes a value, the shell completes file names.
 */
function completionScript(shell: Shell, tree: readonly CommandNode[]): string {
  return { bash: bashScript, zsh: zshScript, fish: fishScript }[shell](tree);
}

function bashScript(tree: readonly CommandNode[]): string {
  return `# Completion of quorate for bash:  source <(quorate completion bash)
_quorate() {
  local current=\${COMP_WORDS[COMP_CWORD]} before=\${COMP_WORDS[COMP_CWORD-1]} at='' word
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    case "$at $word" in
${pathCases(tree, 'at=')}
    esac
  done
  COMPREPLY=()
  case "$at $before" in
${valueCases(tree, 'COMPREPLY=($(compgen -f -- "$current")); return')}
  esac
  case "$at" in
${tree
  .map(
    (node) =>
      `    '${pathOf(node)}') COMPREPLY=($(compgen -W '${choicesOf(node)
        .map(({ word }) => word)
        .join(' ')}' -- "$current")) ;;`,
  )
  .join('\n')}
  esac
}
complete -o filenames -F _quorate quorate`;
}

function zshScript(tree: readonly CommandNode[]): string {
  const described = ({ word, help }: Choice): string => quote(`${word}:${help.replaceAll(':', '\\:')}`);
  return `#compdef quorate
# Completion of quorate for zsh:  source <(quorate completion zsh)
_quorate() {
  local at='' word before=\${words[CURRENT-1]}
  local -a choices
  for word in "\${(@)words[2,CURRENT-1]}"; do
    case "$at $word" in
${pathCases(tree, 'at=')}
    esac
  done
  case "$at $before" in
${valueCases(tree, '_files; return')}
  esac
  case "$at" in
${tree.map((node) => `    '${pathOf(node)}') choices=(${choicesOf(node).map(described).join(' ')}) ;;`).join('\n')}
  esac
  _describe 'quorate' choices
}
compdef _quorate quorate`;
}

function fishScript(tree: readonly CommandNode[]): string {
  const lines = tree.flatMap((node) => {
    const when = `-n "test (__quorate_at) = '${pathOf(node)}'"`;
    return [
      ...[...node.commands, ...node.values].map(
        ({ word, help }) => `complete -c quorate -f ${when} -a ${word} -d ${quote(help)}`,
      ),
      ...node.flags
        .filter(({ word }) => word.startsWith('--'))
        .map(({ word, help }) => {
          const value = node.valued.includes(word) ? ' -r' : '';
          return `complete -c quorate ${when} -l ${word.slice(2)}${value} -d ${quote(help)}`;
        }),
    ];
  });
  return `# Completion of quorate for fish:  quorate completion fish | source
function __quorate_at
  set -l at ''
  for word in (commandline -opc)[2..]
    switch "$at $word"
${tree
  .filter(({ path }) => path.length > 0)
  .map((node) => `      case '${stepTo(node)}'\n        set at '${pathOf(node)}'`)
  .join('\n')}
    end
  end
  echo "$at"
end
${lines.join('\n')}`;
}

/** Generates a `case` branch for each command, which extends the parent's path when the command's name is typed. */
function pathCases(tree: readonly CommandNode[], assign: string): string {
  return tree
    .filter(({ path }) => path.length > 0)
    .map((node) => `      '${stepTo(node)}') ${assign}'${pathOf(node)}' ;;`)
    .join('\n');
}

function valueCases(tree: readonly CommandNode[], then: string): string {
  return tree
    .filter(({ valued }) => valued.length > 0)
    .map((node) => `    ${node.valued.map((flag) => `'${pathOf(node)} ${flag}'`).join('|')}) ${then} ;;`)
    .join('\n');
}

function stepTo({ path }: CommandNode): string {
  return `${path.slice(0, -1).join('/')} ${path.at(-1)}`;
}

function pathOf({ path }: CommandNode): string {
  return path.join('/');
}

function choicesOf({ commands, values, flags }: CommandNode): Choice[] {
  return [...commands, ...values, ...flags];
}

/**
 * Quotes text for all three shells. Each apostrophe becomes a typographic one (’), because the shells escape
 * apostrophes differently.
 */
function quote(text: string): string {
  return `'${text.replaceAll("'", '’')}'`;
}
