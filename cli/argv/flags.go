package argv

import (
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

// A flagInfo describes how a flag is written.
type flagInfo struct {
	name       string // first name
	takesValue bool
	hidden     bool
	flag       cli.Flag
}

// flags maps all names of one command's flags to their forms.
type flags map[string]flagInfo

func newFlags(list []cli.Flag) flags {
	f := flags{}
	for _, flag := range list {
		f.add(flag)
	}
	return f
}

func (f flags) add(flag cli.Flag) {
	names := flag.Names()
	form := flagInfo{name: names[0], flag: flag}
	if d, ok := flag.(cli.DocGenerationFlag); ok {
		form.takesValue = d.TakesValue()
	}
	if v, ok := flag.(cli.VisibleFlag); ok {
		form.hidden = !v.IsVisible()
	}
	for _, n := range names {
		f[n] = form
	}
}

// parseFlag parses one token with flags: "--name", "--name=value", "-n", "-nvalue" or "-abn".
func (p *parser) parseFlag(token string) error {
	name, value, given := strings.Cut(strings.TrimLeft(token, "-"), "=")
	switch {
	case strings.HasPrefix(token, "---") || name == "":
		return p.usageError("%q is not a flag", token)
	case strings.HasPrefix(token, "--"):
		return p.addFlag(token, name, value, given)
	case len([]rune(name)) == 1:
		return p.addFlag("-"+name, name, value, given)
	default:
		return p.parseGroup(token)
	}
}

// parseGroup parses several one-letter flags after one dash. The first flag that needs a value
// takes the rest of the token.
func (p *parser) parseGroup(token string) error {
	letters := []rune(strings.TrimPrefix(token, "-"))
	for i, r := range letters {
		name, tail := string(r), string(letters[i+1:])
		f, _, ok := p.find(name)
		switch {
		case !ok:
			return p.unknownGroup(token, name)
		case f.takesValue:
			return p.addFlag("-"+name, name, strings.TrimPrefix(tail, "="), tail != "")
		case strings.HasPrefix(tail, "="):
			return p.addFlag("-"+name, name, tail[1:], true)
		}
		if err := p.addFlag("-"+name, name, "", false); err != nil {
			return err
		}
	}
	return nil
}

func (p *parser) unknownGroup(token, name string) error {
	long, _, _ := strings.Cut(strings.TrimPrefix(token, "-"), "=")
	err := p.usageError("there is no flag -%s in %q", name, token)
	if _, _, ok := p.find(long); ok {
		return iostreams.WithHint(err, "long flags have two dashes: --"+long)
	}
	return iostreams.WithHint(err, p.helpHint())
}

// find returns a flag of the command or, if the command has none of that name, a global
// flag. Global flags without a value, such as -v, do not apply to commands.
func (p *parser) find(name string) (f flagInfo, root, ok bool) {
	if f, ok := p.level[name]; ok {
		return f, len(p.path) == 0, true
	}
	f, ok = p.root[name]
	return f, true, ok && f.takesValue
}

// addFlag adds one flag to the result. Its value comes after the "=" or from the next token.
func (p *parser) addFlag(token, name, value string, given bool) error {
	f, root, ok := p.find(name)
	if !ok {
		return p.unknownFlag(token, name)
	}
	if f.takesValue && !given {
		if len(p.rest) == 0 {
			p.missingValue = f.flag
			return iostreams.WithHint(p.usageError("flag %s needs a value", token), p.helpHint())
		}
		value, p.rest = p.rest[0], p.rest[1:]
	}
	out := "--" + f.name
	if f.takesValue {
		out += "=" + value
	} else if given {
		on, err := strconv.ParseBool(value)
		if err != nil {
			return p.usageError("flag %s: %q is neither true nor false", token, value)
		}
		out += "=" + strconv.FormatBool(on)
	}
	if root {
		p.rootFlags = append(p.rootFlags, out)
	} else {
		p.flags = append(p.flags, out)
	}
	return nil
}

func (p *parser) unknownFlag(token, name string) error {
	var names []string
	for n, f := range p.level {
		if !f.hidden && len(n) > 1 {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	token, _, _ = strings.Cut(token, "=")
	err := p.usageError("there is no flag %s", token)
	near, ok := nearest(name, names)
	if add := name + "-add"; slices.Contains(names, add) { // an update has --publish-add in place of --publish
		near, ok = add, true
	}
	if ok {
		return iostreams.WithHint(err, "did you mean --"+near+"?")
	}
	return iostreams.WithHint(err, p.helpHint())
}

func (p *parser) helpHint() string {
	return strconv.Quote(strings.Join(append(append([]string{"ctl"}, p.path...), "--help"), " ")) + " lists the flags"
}

// nearest returns the name most similar to s, with a distance of at most 2, or 1 for very
// short s.
func nearest(s string, names []string) (best string, found bool) {
	least := min(3, len(s)/3+2)
	for _, n := range names {
		if d := distance(s, n); d < least {
			best, least, found = n, d, true
		}
	}
	return best, found
}

// distance returns the edit distance of a and b.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
