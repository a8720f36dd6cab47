package composefile

import (
	"github.com/compose-spec/compose-go/v2/template"

	"github.com/skep-project/skep/internal/lazy"
)

// incompleteValues has the variables whose value in a file .env was built from an empty variable, as in DATA=${ROOT}/. The key includes
// the value, because the environment or another file can give a variable a complete one.
type incompleteValues map[assignment]gap

type assignment struct{ name, value string }

// A gap is an empty variable in a file .env.
type gap struct {
	variable string
	at       Place
}

// reference matches the beginning of each variable, and the escaped "$$".
var reference = lazy.Regexp(`\$(?:\$|\{?([A-Za-z_]\w*))`)

// add records the variables that one entry of a file .env has defined, if they lack a part. used has the variables that the parser has read.
func (v incompleteValues) add(at Place, entry string, defined map[string]string, used map[string]bool, lookup template.Mapping) {
	inEntry := func(name string) (string, bool) {
		if !used[name] {
			return "unused", true
		}
		return lookup(name)
	}
	found := gap{emptyVariable(entry, inEntry), at}
	if found.variable == "" {
		_, found = v.usedIn(entry, inEntry)
	}
	for name, value := range defined {
		if found.variable != "" && value != "" { // an empty value is refused where it is used, unless it has a default there
			v[assignment{name, value}] = found
		}
	}
}

// usedIn returns the first variable in a text whose value is incomplete, or "".
func (v incompleteValues) usedIn(text string, lookup template.Mapping) (name string, cause gap) {
	for _, m := range reference().FindAllStringSubmatch(text, -1) {
		value, _ := lookup(m[1])
		if cause, found := v[assignment{m[1], value}]; found {
			return m[1], cause
		}
	}
	return "", gap{}
}
