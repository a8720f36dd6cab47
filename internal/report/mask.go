package report

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/phrase"
)

// Masked replaces a text that may be secret.
const Masked = "***"

const (
	// minValue is the length of the shortest value that a Mask finds in a text, in bytes. Shorter ones, such as "true" and "8080",
	// would hide much and protect little.
	minValue = 6
	// minWord is the length from which a word of a value counts although it has only lower-case letters.
	minWord = 12
)

// secretName matches the names of settings whose values are secret.
const secretName = `(?i:passw|passphrase|pwd|secret|token|credential|authorization|(?:api|access|private|auth)[-_]?key)[\w.-]*`

// quotedOrWord matches a value. Its quotes can be escaped, because logs quote errors.
const quotedOrWord = `(\\"(?:[^\n\\]|\\[^"\n])*\\"|"(?:[^"\n\\]|\\.)*"|'[^'\n]*'|\S+)`

// shapes find secrets by their form or by the words before them. The first group is the secret.
var shapes = []func() *regexp.Regexp{
	lazy.Regexp(`(?i)(?:SWMTKN|SKEPKEY|AGE-SECRET-KEY)-([\w-]+)`),
	lazy.Regexp(`(?s)PRIVATE KEY-----(.*?(?:PRIVATE KEY-----|\z))`),
	lazy.Regexp(`://([^\s"]*)@`),
	lazy.Regexp(`://[^\s"?]*\?([^\s"]+)`),
	lazy.Regexp(`(?i)\b(?:bearer|basic) +(\S+)`),
	lazy.Regexp(secretName + `\\?["']? *[=:] *` + quotedOrWord),
	lazy.Regexp(`--[\w-]*` + secretName + ` +` + quotedOrWord),
	// The command and the output of health checks, the output of the operator's programs, and a word of SKEP_FLAGS with wrong quotes.
	lazy.Regexp(phrase.QuotePattern),
	// Older nodes quote the output of the commands of snapshots and identities in these forms.
	lazy.Regexp(`its command (?:exited with code|has ended with) \d+: (.+)`),
}

// longWord matches a text that is a key if it has upper-case letters, lower-case letters and digits. Ids and digests do not.
var longWord = lazy.Regexp(`[A-Za-z0-9+/_-]{24,}`)

// A Mask replaces secrets in texts: those with a known form, and the values that were added to it, also if a cut has left only
// their beginning. The zero Mask has no values. A Mask is not safe for concurrent use.
type Mask struct {
	values valueSet
	public map[string]bool
}

// Add adds values that may be secret. It also adds their parts, such as the password in a URL, and their escaped forms.
func (m *Mask) Add(values ...string) {
	for _, v := range values {
		m.AddWhole(v)
		for part := range strings.FieldsFuncSeq(v, isSeparator) {
			if len(part) >= minWord || strings.ContainsFunc(part, func(r rune) bool { return !unicode.IsLower(r) }) {
				m.AddWhole(part)
			}
		}
	}
}

func isSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`"'=:@;,&?/\`, r) }

// AddWhole adds a text that may be secret and its escaped forms, but not its parts.
func (m *Mask) AddWhole(value string) {
	if _, err := netip.ParseAddr(value); err == nil || len(value) < minValue { // a report is useless without addresses
		return
	}
	for _, form := range Encodings(value) {
		m.values.add(form)
	}
}

// Encodings returns a value, and the forms in which programs repeat it: in the quotes of Go and JSON, and in the parts of a URL.
// No form is shorter than the value.
func Encodings(value string) []string {
	inQuotes := func(quoted string) string { return quoted[1 : len(quoted)-1] }
	asJSON, _ := json.Marshal(value) // never fails for a string
	query, ascii := url.QueryEscape(value), asciiJSON(value)
	forms := []string{
		value, inQuotes(strconv.Quote(value)), inQuotes(string(asJSON)), ascii, strings.ReplaceAll(ascii, "/", `\/`),
		query, strings.ReplaceAll(query, "+", "%20"), url.PathEscape(value), url.User(value).String(),
	}
	slices.Sort(forms)
	return slices.Compact(forms)
}

// asciiJSON escapes a text as the JSON encoders of Python and PHP do: all but printable ASCII, and not the characters of HTML.
func asciiJSON(text string) string {
	const special, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	var out []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		switch i := strings.IndexRune(special, rune(unit)); {
		case i >= 0:
			out = append(out, '\\', letters[i])
		case unit < ' ' || unit > '~':
			out = fmt.Appendf(out, `\u%04x`, unit)
		default:
			out = append(out, byte(unit))
		}
	}
	return string(out)
}

// AddVariables adds the values of variables in the form NAME=VALUE.
func (m *Mask) AddVariables(variables ...string) {
	for _, v := range variables {
		_, value, _ := strings.Cut(v, "=")
		m.Add(value)
	}
}

// Keep names texts that are public, such as the names of services. The Mask does not replace a value that equals one of them,
// because the gap would show the value.
func (m *Mask) Keep(names ...string) {
	if m.public == nil {
		m.public = map[string]bool{}
	}
	for _, name := range names {
		m.public[name] = true
	}
}

// Apply returns text without secrets. It searches all of them in the original, so that one replacement cannot hide the
// words by which another secret is found.
func (m *Mask) Apply(text string) string {
	hidden := make([]bool, len(text))
	hide := func(from, to int) {
		for i := from; i < to; i++ {
			hidden[i] = true
		}
	}
	for _, shape := range shapes {
		for _, at := range shape().FindAllStringSubmatchIndex(text, -1) {
			hide(at[2], at[3])
		}
	}
	for _, at := range longWord().FindAllStringIndex(text, -1) {
		if w := text[at[0]:at[1]]; w != strings.ToLower(w) && w != strings.ToUpper(w) && strings.ContainsAny(w, "0123456789") {
			hide(at[0], at[1])
		}
	}
	m.findValues(text, hidden)
	return replaceHidden(text, hidden)
}

// ApplyValues returns text without the values that were added. Unlike [Mask.Apply], it keeps what only looks like a secret, so
// that an error stays useful to the operator who must act on it.
func (m *Mask) ApplyValues(text string) string {
	hidden := make([]bool, len(text))
	m.findValues(text, hidden)
	return replaceHidden(text, hidden)
}

// findValues marks the bytes of text that belong to a value.
func (m *Mask) findValues(text string, hidden []bool) {
	for i := range len(text) {
		if n := m.values.match(text[i:]); n > 0 && !m.public[text[i:i+n]] {
			for at := i; at < i+n; at++ {
				hidden[at] = true
			}
		}
	}
}

// taskError matches the error in a log line about a task or a container, as text or JSON. The first group is the part before it.
var taskError = lazy.Regexp(`(\b(?:task|container)(?:=|":).*?\berr(?:=|":)).+`)

// WithoutTaskErrors returns a journal without the errors of tasks, which can quote any setting of a service.
func WithoutTaskErrors(journal string) string {
	return taskError().ReplaceAllString(journal, "${1}"+Masked)
}

// replaceHidden replaces each run of hidden bytes with Masked.
func replaceHidden(text string, hidden []bool) string {
	var out strings.Builder
	for i := range len(text) {
		switch {
		case !hidden[i]:
			out.WriteByte(text[i])
		case i == 0 || !hidden[i-1]:
			out.WriteString(Masked)
		}
	}
	return out.String()
}
