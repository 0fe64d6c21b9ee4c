package cli

import (
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strings"

	"ringkv/gateway/program/settings"
)

var negativeNumber = regexp.MustCompile(`^-\d`)

// Parse parses flags, which may stand before, between and after the positional arguments, and
// returns those. After "--", as many arguments as the command still takes are positional, whatever
// they begin with. A VALUE may be a negative number without that.
func (c Command) Parse(flags *Flags, given settings.FlagValues, args []string) (
	positional []string, err error,
) {
	for {
		err := given.Parse(flags.FlagSet, args)
		rest, last := flags.Args(), ""
		if consumed := len(args) - len(rest); consumed > 0 {
			last = args[consumed-1]
		}
		_, unknown, isUnknown := strings.Cut(fmt.Sprint(err), "flag provided but not defined: -")
		wantsValue := c.ArgName(len(positional)) == "VALUE"
		switch {
		case isUnknown && wantsValue && negativeNumber.MatchString(last):
			positional, args = append(positional, last), rest
			continue
		case isUnknown && flags.program.AdviceOnFlag(flags, unknown) != "":
			return nil, fmt.Errorf("there is no -%s: %s", unknown, flags.program.AdviceOnFlag(flags, unknown))
		case isUnknown && !wantsValue && flags.splitLetters(last) != nil:
			args = append(flags.splitLetters(last), rest...)
			continue
		case errors.Is(err, flag.ErrHelp):
			return nil, err
		case err != nil && wantsValue && (isUnknown || strings.HasPrefix(err.Error(), "bad flag")):
			// The flag package would repeat the argument, which may be a secret such as a PEM key.
			return nil, fmt.Errorf("the argument after KEY is no flag. If it is the value, write -- before it. "+
				"Otherwise, %s", flags.adviceOnTypo(unknown))
		case isUnknown:
			return nil, fmt.Errorf("%w: %s", err, flags.adviceOnTypo(unknown))
		case err != nil:
			return nil, errors.New(settings.Explain(flags.FlagSet, err.Error()))
		case len(rest) == 0:
			return positional, nil
		}
		n := 1
		if last == "--" {
			n = min(len(rest), max(1, len(strings.Fields(c.Args))-len(positional)))
		}
		positional, args = append(positional, rest[:n]...), rest[n:]
	}
}

// adviceOnTypo names the flag that an unknown one resembles, or else points to the help.
func (f *Flags) adviceOnTypo(unknown string) string {
	known := []string{"help"}
	f.VisitAll(func(defined *flag.Flag) { known = append(known, defined.Name) })
	if meant := settings.ClosestName(unknown, known); meant != "" {
		return "did you mean -" + meant + "?"
	}
	return "see ringkv " + f.Name() + " -h"
}

// checkRepeats refuses, or warns of, a flag whose repetition has dropped a value.
func (f *Flags) checkRepeats(given settings.FlagValues) error {
	warnings, err := given.CheckRepeats(f.repeatable...)
	for _, warning := range warnings {
		f.program.Console.Hint("%s", warning)
	}
	return err
}

// splitLetters returns -i and -l for -il, or nil unless each letter of the argument is a flag. In a short
// argument, which is hardly a misspelled word, it may also be the flag of another tool.
func (f *Flags) splitLetters(arg string) (split []string) {
	for _, letter := range strings.TrimPrefix(arg, "-") {
		if f.Lookup(string(letter)) == nil &&
			(len(arg) > len("-rniw") || f.program.AdviceOnFlag(f, string(letter)) == "") {
			return nil
		}
		split = append(split, "-"+string(letter))
	}
	return split
}

// ArgName returns the name of a positional argument, such as KEY, or "" if there are fewer.
func (c Command) ArgName(index int) string {
	if names := strings.Fields(c.Args); index < len(names) {
		return strings.Trim(names[index], "[]")
	}
	return ""
}
