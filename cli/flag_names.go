package cli

import "github.com/urfave/cli/v2"

// manyFlags is the number of flags above which a command caches their names.
const manyFlags = 64

// A namedFlag knows its names. The library computes the names of a flag with a regular expression each time, and for each flag
// it searches all others. So the time grows with the square of their number.
type namedFlag struct {
	cli.ActionableFlag
	names []string
}

func (f namedFlag) Names() []string { return f.names }

// withCachedNames returns a Before hook that replaces the flags of a command by namedFlags, and then calls before, which may be nil.
// The action cannot print the help of its command afterwards, because the help needs the original types.
func withCachedNames(before cli.BeforeFunc) cli.BeforeFunc {
	return func(c *cli.Context) error {
		for i, f := range c.Command.Flags {
			if actionable, ok := f.(cli.ActionableFlag); ok {
				c.Command.Flags[i] = namedFlag{actionable, f.Names()}
			}
		}
		if before == nil {
			return nil
		}
		return before(c)
	}
}
