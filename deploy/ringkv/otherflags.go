package main

import (
	"slices"
	"strings"

	"ringkv/deploy/ringkv/internal/cli"
)

// This file answers the flags of other tools, which people try out of habit.

// synonyms has flags that mean the same in every tool, with the flag that some command has for that purpose.
var synonyms = map[string]string{
	"since": "to", "to": "since", "rev": "at",
	"recurse": "r", "R": "r", "recursive": "r", "prefix": "r",
	"http-addr": "gateway", "endpoints": "gateway",
	"detailed": "l", "long": "l", "files-with-matches": "l",
	"ignore-case": "i", "fixed-strings": "F", "extended-regexp": "E", "line-number": "n",
	"format": "json", "o": "json", "w": "json",
	"cas": "if-version", "modify-index": "if-version",
	"y": "yes", "n": "dry-run", "overwrite": "replace",
	"quiet": "q", "silent": "q", "s": "q",
}

// habits has flags whose meaning depends on the command. They take precedence over synonyms.
var habits = []struct{ commands, flags, advice string }{
	{"cp mv", "f force", "use -replace to overwrite keys, and with -r add -yes to skip the question"},
	{"cp mv", "n no-clobber i",
		"leave it out, since no key is overwritten without -replace. To only see the plan, use -dry-run"},
	{"cp", "a", "a copy always keeps its type, flags and expiry. For a folder, use -r"},
	{"cp", "s l", "leave it out, since keys have no links"},
	{"rm", "force ignore-not-found missing-ok", "use -f to accept a missing key, and -yes to skip the question"},
	{"rm", "i", "leave it out: a folder is deleted only after a question"},
	{"put", "f file force", "write @FILE as the VALUE to store a file. An existing key is overwritten anyway"},
	{"put", "n no-clobber", "use -if-absent"},
	{"get", "default ignore-not-found missing-ok", "use -exit-if-no 0, with which a missing key prints nothing"},
	{"get", "since to", "use -at"},
	{"get export", "o output", "redirect the output to a file with >, or use -json"},
	{"get ls log", "f follow watch", "ringkv watch follows changes"},
	{"ls", "s", "use -l"},
	{"du", "s", "add up the lines, or name the folder without its slash"},
	{"ls export du watch log diff grep", "prefix", "name the prefix as the last argument, and end a folder in a slash"},
	{"apply", "f", "name the directory as the first argument. To skip the question, use -yes"},
	{"apply", "force", "use -yes"},
	{"apply", "prune", "use -delete"},
	{"undo adopt finish release", "f force", "use -yes"},
	{"import restore", "f force", "name the file as an argument. To overwrite keys, use -replace"},
	{"diff", "w", "leave it out, since white space always counts"},
	{"grep", "w word-regexp", `write \b before and after the pattern`},
	{"grep", "x line-regexp", "write ^ before the pattern, and $ after it"},
	{"grep", "e regexp f",
		"give one PATTERN, with | between its alternatives, and -- before it if it begins with a dash"},
	{"grep", "c count", "pipe the output to wc"},
	{"grep", "m max-count", "pipe the output to head"},
	{"grep", "o only-matching v invert-match L A B C context",
		"pipe all lines to the system's grep, from ringkv grep '' PREFIX"},
	{"grep", "include exclude", "name a PREFIX after the pattern"},
	{"grep", "P G", "leave it out, and write the pattern as for -E"},
	{"grep", "H I a s color colour", "leave it out"},
}

// adviceOnFlag says what to use in place of a flag that a command lacks. It returns "" if it doesn't know the flag.
func adviceOnFlag(flags *cli.Flags, name string) string {
	name = strings.TrimRight(name, "0123456789") // as in -A3
	for _, h := range habits {
		if slices.Contains(strings.Fields(h.commands), flags.Name()) && slices.Contains(strings.Fields(h.flags), name) {
			return h.advice
		}
	}
	if flags.Lookup(synonyms[name]) != nil {
		return "use -" + synonyms[name]
	}
	return ""
}
