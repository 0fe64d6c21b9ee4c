# bash completion for ringkv. The program computes the candidates, so they always match its version.
# Each line of its output is a plus sign and the text to append to the current word, already quoted.

_ringkv() {
	local output rest
	COMPREPLY=()
	output=$("${1/#\~/$HOME}" __complete bash "${COMP_LINE:0:COMP_POINT}" 2>/dev/null </dev/null)
	if (($? == 3)); then # a file name
		compopt -o default 2>/dev/null # bash 3 has no compopt
		return 0
	fi
	# Candidates are data. They must never reach eval or compgen -W, which would expand them.
	while IFS= read -r rest; do
		[[ $rest == +* ]] && COMPREPLY+=("$2${rest#+}")
	done <<<"$output"
	[[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == */ ]] && compopt -o nospace 2>/dev/null
	return 0
}

complete -F _ringkv ringkv
