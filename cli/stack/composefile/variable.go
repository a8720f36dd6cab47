package composefile

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
)

// variable matches a variable without a default value, and the escaped "$$".
var variable = lazy.Regexp(`\$(?:\$|([A-Za-z_][A-Za-z0-9_]*)|\{([A-Za-z_][A-Za-z0-9_]*)\})`)

// Warnings returns a warning for each variable that the files use without a default value and that is not set, for
// each option of a volume that has no effect, and for each mode or other value that is probably another one than meant.
func (f *File) Warnings() (warnings []string) {
	warnings = slices.Concat(f.envWarnings, f.volumeWarnings(), f.modeWarnings(), f.literalWarnings())
	warned := make(map[string]bool)
	f.visitValues(func(at Place, value string) {
		for _, m := range variable().FindAllStringSubmatch(value, -1) {
			name := m[1] + m[2]
			if _, set := f.LookupEnv(name); name != "" && !set && !warned[name] {
				warned[name] = true
				warnings = append(warnings, fmt.Sprintf("%s: the variable %s is not set, so it is replaced by an empty text", at, name))
			}
		}
	})
	return warnings
}

// checkVariables returns all errors in variables, and the required ones that have no value. compose-go finds
// them too, but does not know their lines.
func (f *File) checkVariables() error {
	var faults []error
	f.visitValues(func(at Place, value string) {
		_, err := template.Substitute(value, f.LookupEnv)
		if missing, ok := errors.AsType[*template.MissingRequiredError](err); ok {
			err = missingVariable(missing)
		} else if err != nil {
			err = errors.New(invalidVariable) // without the value, which can be a password
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", at, err))
		}
	})
	return errors.Join(faults...)
}

// checkChoices returns an error for each setting that accepts only certain texts, and gets another one from its variables.
func (f *File) checkChoices() error {
	var faults []error
	for i, d := range f.documents {
		var content any
		if err := d.root.Decode(&content); err != nil {
			return syntaxError(d.file, nil, err)
		}
		found, err := validate(f.replaceVariables(content))
		if err != nil {
			return fmt.Errorf("%s: %w", d.file, err)
		}
		slices.SortStableFunc(found, func(a, b finding) int { return a.place(d, i).Compare(b.place(d, i)) })
		for _, f := range found {
			if f.choice && hasVariable(content, f.path) {
				faults = append(faults, d.fault(f.place(d, i), f.path, f.message()+", also as the value of a variable"))
			}
		}
	}
	return errors.Join(faults...)
}

// replaceVariables returns a copy of content with the values of its variables.
func (f *File) replaceVariables(content any) any {
	switch content := content.(type) {
	case string:
		text, _ := template.Substitute(content, f.LookupEnv) // checkVariables returns the error
		return text
	case map[string]any:
		out := make(map[string]any, len(content))
		for key, item := range content {
			out[key] = f.replaceVariables(item)
		}
		return out
	case []any:
		out := make([]any, len(content))
		for i, item := range content {
			out[i] = f.replaceVariables(item)
		}
		return out
	}
	return content
}

// hasVariable reports whether the setting at a path is a text with a dollar sign.
func hasVariable(content any, path []string) bool {
	for _, key := range path {
		switch parent := content.(type) {
		case map[string]any:
			content = parent[key]
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i < 0 || i >= len(parent) {
				return false
			}
			content = parent[i]
		default:
			return false
		}
	}
	text, _ := content.(string)
	return strings.Contains(text, "$")
}

// invalidVariable is the text of the error for a value with a dollar sign that begins no variable.
const invalidVariable = "invalid variable; a dollar sign is written as $$"

func missingVariable(missing *template.MissingRequiredError) error {
	if missing.Reason == "" {
		return fmt.Errorf("the variable %s has no value", missing.Variable)
	}
	return fmt.Errorf("the variable %s has no value: %s", missing.Variable, missing.Reason)
}

// visitValues calls do for each value in the files. Keys are none, so they have no variables.
func (f *File) visitValues(do func(at Place, value string)) {
	var visit func(d document, n *yaml.Node)
	visit = func(d document, n *yaml.Node) {
		if n.Kind == yaml.ScalarNode {
			do(Place{File: d.file, Line: n.Line}, n.Value)
		}
		for i, item := range n.Content {
			if n.Kind != yaml.MappingNode || i%2 == 1 {
				visit(d, item)
			}
		}
	}
	for _, d := range f.documents {
		visit(d, d.root)
	}
}
