package argv

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// A Position describes what may follow at a position of a command line. Shell completion
// uses it.
type Position struct {
	// Commands contains the subcommands that may follow. It is empty after a complete
	// command.
	Commands []*cli.Command
	// Path contains the names of the commands so far.
	Path []string
	// Leaf is the command, or nil while its name is incomplete.
	Leaf *cli.Command
	// Flags contains the flags that may follow: the command's, then the global ones. It
	// omits flags that were given and cannot be repeated. It is empty where only
	// arguments may follow.
	Flags []cli.Flag
	// Value is the flag whose value must follow, or nil.
	Value cli.Flag
	// Args contains the arguments so far.
	Args []string
	// Root contains the global flags so far, as --name=value.
	Root []string
}

// At returns the position after words, which do not contain the program's name. ok is
// false if words are invalid.
func At(app *cli.App, closed EndsFlags, words []string) (p Position, ok bool) {
	l := newParser(app, closed, words)
	if err := l.parse(); err != nil && l.missingValue == nil {
		return Position{}, false
	}
	p = Position{Commands: l.subcommands, Path: l.path, Leaf: l.leaf, Value: l.missingValue, Args: l.args, Root: l.rootFlags}
	if !l.flagsEnded {
		global := slices.DeleteFunc(l.availableFlags(l.root, l.rootFlags), func(f cli.Flag) bool { return !l.root[f.Names()[0]].takesValue })
		p.Flags = slices.Concat(l.availableFlags(l.level, l.flags), global)
		if len(l.path) == 0 { // no command yet: the level is ctl itself
			p.Flags = l.availableFlags(l.root, l.rootFlags)
		}
	}
	return p, true
}

// availableFlags returns the flags of a level that may still be given, sorted by name.
func (l *parser) availableFlags(level flags, given []string) []cli.Flag {
	var out []cli.Flag
	for name, f := range level {
		if name != f.name || f.hidden {
			continue // an alias or a hidden flag
		}
		slice, _ := f.flag.(cli.DocGenerationSliceFlag)
		again := slice != nil && slice.IsSliceFlag()
		if again || !slices.ContainsFunc(given, func(g string) bool { n, _, _ := strings.Cut(g, "="); return n == "--"+f.name }) {
			out = append(out, f.flag)
		}
	}
	slices.SortFunc(out, func(a, b cli.Flag) int { return strings.Compare(a.Names()[0], b.Names()[0]) })
	return out
}
