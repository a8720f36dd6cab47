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
	par := newParser(app, closed, words)
	if err := par.parse(); err != nil && par.missingValue == nil {
		return Position{}, false
	}
	p = Position{Commands: par.subcommands, Path: par.path, Leaf: par.leaf, Value: par.missingValue, Args: par.args, Root: par.rootFlags}
	if !par.flagsEnded {
		global := slices.DeleteFunc(par.availableFlags(par.root, par.rootFlags), func(f cli.Flag) bool { return !par.root[f.Names()[0]].takesValue })
		p.Flags = slices.Concat(par.availableFlags(par.level, par.flags), global)
		if len(par.path) == 0 { // no command yet: the level is ctl itself
			p.Flags = par.availableFlags(par.root, par.rootFlags)
		}
	}
	return p, true
}

// availableFlags returns the flags of a level that may still be given, sorted by name.
func (p *parser) availableFlags(level flags, given []string) []cli.Flag {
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
