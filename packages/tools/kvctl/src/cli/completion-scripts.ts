/**
 * The tab completion scripts that `kvctl completion` prints. A script asks kvctl itself for the completions. It runs
 * the program as the user typed it, such as `bin/kvctl`, so kvctl need not be on the PATH. No space is appended after a
 * key that ends with a slash, so that the user can go on typing it.
 */
const bash = `# To install tab completion for kvctl: kvctl completion bash >> ~/.bashrc
# It gets the completions from kvctl --get-yargs-completions WORD….
_kvctl_complete() {
  local word="\${COMP_WORDS[COMP_CWORD]}" program="\${COMP_WORDS[0]/#\\~/$HOME}"
  mapfile -t COMPREPLY < <(SHELL=bash "$program" --get-yargs-completions "\${COMP_WORDS[@]}" 2>/dev/null |
    while IFS= read -r found; do [[ $found == "$word"* ]] && printf '%q\\n' "$found"; done)
  [[ \${#COMPREPLY[@]} == 1 && \${COMPREPLY[0]} == */ ]] && compopt -o nospace
}
complete -o bashdefault -o default -F _kvctl_complete kvctl
`;

const zsh = `#compdef kvctl
# To install tab completion for kvctl, after compinit: kvctl completion zsh >> ~/.zshrc
_kvctl_complete() {
  local -a found
  found=("\${(@f)$(SHELL=bash \${~\${(Q)words[1]}} --get-yargs-completions "\${(@Q)words[1,CURRENT]}" 2>/dev/null)}")
  found=(\${found:#})
  (( \${#found} )) || { _default; return }
  compadd -S '' -- \${(M)found:#*/}
  compadd -- \${found:#*/}
}
if [[ "\${zsh_eval_context[-1]}" == loadautofunc ]]; then _kvctl_complete "$@"; else compdef _kvctl_complete kvctl; fi
`;

const fish = `# To install tab completion for kvctl: kvctl completion fish > ~/.config/fish/completions/kvctl.fish
function __kvctl_complete
  set -l words (commandline -opc) (commandline -ct)
  SHELL=bash $words[1] --get-yargs-completions $words 2>/dev/null
end
complete -c kvctl -f -a '(__kvctl_complete)'
`;

export const COMPLETION = { bash, zsh, fish } as const;
export type ShellName = keyof typeof COMPLETION;
export const SHELL_NAMES = Object.keys(COMPLETION) as ShellName[];

/** The shell to complete for when none is named: the user's own. */
export function userShell({ SHELL = '' }: NodeJS.ProcessEnv = process.env): ShellName {
  return SHELL_NAMES.find((name) => SHELL.endsWith(`/${name}`)) ?? 'bash';
}
