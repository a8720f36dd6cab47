// Package argv reorders a command line for the flag parser.
//
// urfave/cli v2 expects flags before arguments and silently treats later flags as
// arguments. Docker's users write them in any order. This package therefore moves the
// flags of each command to the front, as --name=value, followed by "--" and the
// arguments. It returns an error for unknown commands and flags.
//
// It knows the syntax of the command line, not the meaning of commands.
//
// Invariant: the flag parser accepts every result of Order, except for invalid flag
// values.
package argv

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

// EndsFlags reports whether the flags of a command, such as "service create", end at its
// first argument. Everything after that argument is then an argument too.
type EndsFlags func(path string) bool

// newParser returns a parser for args.
func newParser(app *cli.App, closed EndsFlags, args []string) *parser {
	return &parser{root: newFlags(app.Flags), level: newFlags(app.Flags), subcommands: app.Commands, endsFlags: closed, rest: args}
}

// Order returns args in the order that the flag parser needs. args does not contain the
// program's name. closed may be nil. If args ask for
// help, the result ends in --help and has no other flag of the command.
func Order(app *cli.App, closed EndsFlags, args []string) ([]string, error) {
	p := newParser(app, closed, args)
	if err := p.parse(); err != nil {
		return nil, err
	}
	if !p.help && p.leaf != nil && p.leaf.ArgsUsage == "" && len(p.args) > 0 && p.leaf.Name != secretCommand {
		return nil, iostreams.WithHint(p.usageError("takes no argument, got %q", p.args[0]), p.helpHint())
	}
	return p.result(), nil
}

// secretCommand is the command that rejects arguments itself. Its argument may be a secret,
// which no error may contain.
const secretCommand = "unlock"

// A parser is the state of parsing a command line.
type parser struct {
	root, level flags
	subcommands []*cli.Command
	endsFlags   EndsFlags
	rest        []string

	leaf         *cli.Command // nil until the command's name is complete
	current      *cli.Command // last command in path
	path         []string
	rootFlags    []string
	flags        []string
	args         []string
	help         bool     // "help" precedes the command
	flagsEnded   bool     // no more flags may follow
	missingValue cli.Flag // last flag, if its value is missing
}

func (p *parser) result() []string {
	if p.help {
		return append(slices.Concat(p.rootFlags, p.path), "--help")
	}
	out := slices.Concat(p.rootFlags, p.path, p.flags)
	if len(p.args) > 0 {
		out = append(append(out, "--"), p.args...)
	}
	return out
}

func (p *parser) parse() error {
	for len(p.rest) > 0 {
		token := p.rest[0]
		p.rest = p.rest[1:]
		switch {
		case p.flagsEnded || token == "-" || !strings.HasPrefix(token, "-"):
			if err := p.parseWord(token); err != nil {
				return err
			}
		case token == "--":
			p.flagsEnded = true
		case token == "--help" || token == "-h":
			p.flags, p.args, p.rest = []string{"--help"}, nil, nil
		default:
			if err := p.parseFlag(token); err != nil {
				return err
			}
		}
	}
	return nil
}

// parseWord handles the next word: a command's name while subcommands are possible, otherwise
// an argument.
func (p *parser) parseWord(token string) error {
	if len(p.subcommands) == 0 {
		p.args = append(p.args, token)
		p.flagsEnded = p.flagsEnded || p.endsFlags != nil && p.endsFlags(strings.Join(p.path, " "))
		return nil
	}
	if token == "help" { // of the command that follows, as in "ctl help service"
		p.help = true
		return nil
	}
	for _, c := range p.subcommands {
		if c.HasName(token) {
			if len(p.flags) > 0 {
				return iostreams.UsageError("%s: flags of this command must follow its name, but %q precedes it", strings.Join(append(slices.Clone(p.path), token), " "), p.flags[0])
			}
			p.path = append(p.path, c.Name)
			p.subcommands = c.Subcommands
			p.level = newFlags(c.Flags)
			p.current = c
			if len(c.Subcommands) == 0 {
				p.leaf, p.flagsEnded = c, c.SkipFlagParsing // without flag parsing all further words are arguments
			}
			return nil
		}
	}
	if p.current != nil && p.current.ArgsUsage != "" { // the command accepts an argument instead of a subcommand
		p.leaf, p.subcommands = p.current, nil
		return p.parseWord(token)
	}
	return p.unknownCommand(token)
}

// removing has the commands that remove or end something. A user who follows a wrong guess must lose nothing, so no hint proposes them.
var removing = []string{"demote", "disallow", "down", "fence", "kill", "leave", "logout", "prune", "reject", "remove", "revoke", "rm", "uninstall", "unpin"}

func (p *parser) unknownCommand(token string) error {
	var names []string
	for _, c := range p.subcommands {
		if !c.Hidden {
			names = append(names, c.Names()...)
		}
	}
	err := iostreams.UsageError("there is no command %q", strings.Join(append(slices.Clone(p.path), token), " "))
	if near, ok := nearest(token, names); ok && !slices.Contains(removing, near) {
		return iostreams.WithHint(err, "did you mean \""+strings.Join(append(slices.Clone(p.path), near), " ")+"\"?")
	}
	return iostreams.WithHint(err, "\"ctl "+strings.Join(append(slices.Clone(p.path), "--help"), " ")+"\" lists the commands")
}

// usageError returns a usage error that begins with the command's path.
func (p *parser) usageError(format string, args ...any) error {
	if len(p.path) > 0 {
		format = strings.Join(p.path, " ") + ": " + format
	}
	return iostreams.UsageError(format, args...)
}
