package backuptask

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
)

// maxQuote is the number of characters after which an error of restic is cut.
const maxQuote = 400

// A login has the variables for a store by their names.
type login map[string]sealed.Secret

func readLogin(file, repository string) (login, error) {
	text, err := textfile.Read(file, backupspec.MaxLogin)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return parseLogin(string(text), repository)
}

func parseLogin(text, repository string) (login, error) {
	return backupspec.ParseLogin(text, repository)
}

func (l login) value(name string) string { return string(l[name].Reveal()) }

func (l login) has(name string) bool { return l.value(name) != "" }

var (
	secretVariable = lazy.Regexp(`_(KEY|PASSWORD|SECRET|TOKEN|SAS|PROXY)$`)
	// urlQuery matches the part of a URL that can have a signature.
	urlQuery = lazy.Regexp(`\?[^\s"]+`)
)

// quote returns an error of restic as a short line without secrets.
func (l login) quote(text string) string {
	longestFirst := func(a, b string) int { return len(l.value(b)) - len(l.value(a)) }
	for _, name := range slices.SortedFunc(maps.Keys(l), longestFirst) {
		if l.has(name) && secretVariable().MatchString(name) {
			text = strings.ReplaceAll(text, l.value(name), "***")
		}
	}
	words := strings.FieldsFunc(urlQuery().ReplaceAllString(text, ""), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return fmt.Sprintf("%.*s", maxQuote, strings.Join(words, " "))
}
