package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/textfile"
)

// lostSeparator matches the beginning of a text that is meant as a key with its value, or as an item of a list.
var lostSeparator = lazy.Regexp(`^(?:[\w./-]+:|-)` + textfile.NoBreakSpace)

// checkSpaces returns an error for each no-break space that gives valid files another meaning. YAML takes it for a letter.
func (f *File) checkSpaces() error {
	var faults []error
	var visit func(file string, n *yaml.Node)
	visit = func(file string, n *yaml.Node) {
		for i, item := range n.Content {
			followsKey := n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Line == item.Line
			plain := item.Kind == yaml.ScalarNode && item.Style == 0
			if plain && (strings.HasPrefix(item.Value, textfile.NoBreakSpace) || !followsKey && lostSeparator().MatchString(item.Value)) {
				faults = append(faults, fmt.Errorf("%s: %s", Place{File: file, Line: item.Line}, noBreakSpaceFault))
			}
			visit(file, item)
		}
	}
	for _, d := range f.documents {
		visit(d.file, d.root)
	}
	return errors.Join(faults...)
}

// noBreakSpaceBefore returns the last line before that of a syntax error that has a no-break space, if the text is valid
// with normal spaces. Otherwise it returns 0.
func noBreakSpaceBefore(text []byte, line int) int {
	if _, err := decode("", bytes.ReplaceAll(text, []byte(textfile.NoBreakSpace), []byte(" "))); err != nil {
		return 0
	}
	lines := bytes.Split(text, []byte("\n"))
	for i, one := range slices.Backward(lines[:min(line, len(lines))]) {
		if bytes.Contains(one, []byte(textfile.NoBreakSpace)) && !bytes.HasPrefix(bytes.TrimLeft(one, " "), []byte("#")) {
			return i + 1
		}
	}
	return 0
}
