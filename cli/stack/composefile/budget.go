package composefile

import (
	"fmt"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"

	"github.com/skep-project/skep/internal/lazy"
)

// The limits of a stack. Read refuses files that exceed one, because aliases, variables, ranges of ports and other
// files let a small file use any amount of memory and time.
const (
	// maxBytes limits the size of each file.
	maxBytes = 4 << 20
	// maxDepth limits how deep lists and mappings are nested.
	maxDepth = 100
	// maxKeys limits the keys of one mapping. The YAML parser compares each with all others.
	maxKeys = 10_000
	// maxMerged limits the documents that are merged in a row. compose-go checks the whole result after each one.
	maxMerged = 100

	// maxIncluded limits how often files are included.
	maxIncluded = 1000
	// maxTotalBytes limits the texts of all files. A text counts each time that it is used.
	maxTotalBytes = 16 << 20
	// maxValues limits the keys, values, lists and mappings in the same way.
	maxValues = 250_000
	// maxPorts limits the ports of all services. Each port of a range counts.
	maxPorts = 20_000
)

// A budget is how much of the limits the files of a stack have used.
type budget struct{ included, bytes, values, ports int }

// check returns an error if a limit is exceeded.
func (b *budget) check() error {
	const cause = "aliases, variables, include and extends count each time that they are used"
	switch {
	case b.included > maxIncluded:
		return fmt.Errorf("the stack includes files more than %d times", maxIncluded)
	case b.bytes > maxTotalBytes:
		return fmt.Errorf("the stack expands to more than %d MiB; %s", maxTotalBytes>>20, cause)
	case b.values > maxValues:
		return fmt.Errorf("the stack expands to more than %d keys and values; %s", maxValues, cause)
	case b.ports > maxPorts:
		return fmt.Errorf("the stack publishes more than %d ports; a service with network_mode: host needs none", maxPorts)
	}
	return nil
}

// checkAt is check for a place in a file.
func (b *budget) checkAt(at Place) error {
	if err := b.check(); err != nil {
		return fmt.Errorf("%s: %w", at, err)
	}
	return nil
}

// counting returns a lookup that counts the values of variables. Beyond the limit it returns empty ones.
func (b *budget) counting(lookup template.Mapping) template.Mapping {
	return func(name string) (string, bool) {
		value, set := lookup(name)
		if b.bytes += len(value); b.bytes > maxTotalBytes {
			return "", true
		}
		return value, set
	}
}

// withDefault matches the beginning of a variable with a default value, another value or an error text.
var withDefault = lazy.Regexp(`\$\{\w+:?[-+?]`)

// addText counts a text whose variables are not replaced yet. compose-go reads the rest of a line again for each
// match of withDefault, so that rest counts again.
func (b *budget) addText(text string) {
	b.bytes += len(text)
	for line := range strings.Lines(text) {
		for match := withDefault().FindStringIndex(line); match != nil && b.bytes <= maxTotalBytes; match = withDefault().FindStringIndex(line) {
			line = line[match[1]:]
			b.bytes += len(line)
		}
	}
}
