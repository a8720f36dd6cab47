package placeholder

import (
	"fmt"
	"strings"
	"text/template"

	"github.com/skep-project/skep/internal/lazy"
)

// templateFunctions are versions of the functions of text/template that make new texts. They limit the
// memory that a template can use: {{$x = print $x $x}} doubles a text.
type templateFunctions struct {
	// limit is the size of the arguments and results of all calls together, in bytes.
	limit int
	used  int
	// err is the first error of a function. text/template returns it with a quote of the template.
	err error
}

// maxPadding limits a width or precision in the format of printf.
const maxPadding = 999

// widePadding matches a larger one.
var widePadding = lazy.Regexp(`%[^a-zA-Z%]*\d{4}`)

func (t *templateFunctions) functions() template.FuncMap {
	return template.FuncMap{
		"print":    t.text(fmt.Sprint),
		"println":  t.text(fmt.Sprintln),
		"html":     t.text(template.HTMLEscaper),
		"js":       t.text(template.JSEscaper),
		"urlquery": t.text(template.URLQueryEscaper),
		"printf":   t.printf,
	}
}

func (t *templateFunctions) printf(format string, args ...any) (string, error) {
	if err := t.count(len(format)); err != nil {
		return "", err
	}
	if widePadding().MatchString(strings.ReplaceAll(format, "%%", "")) || strings.Contains(format, "*") && hasWideArgument(args) {
		return t.fail(errTooLong)
	}
	if strings.Contains(format, "[") { // each verb can contain the largest argument, with padding
		if err := t.count(strings.Count(format, "%") * (len(fmt.Sprint(args...)) + maxPadding)); err != nil {
			return "", err
		}
	}
	return t.text(func(args ...any) string { return fmt.Sprintf(format, args...) })(args...)
}

// hasWideArgument reports whether an argument is a width above maxPadding.
func hasWideArgument(args []any) bool {
	for _, arg := range args {
		if n, ok := arg.(int); ok && (n > maxPadding || n < -maxPadding) {
			return true
		}
	}
	return false
}

// text limits the arguments and the result of a function.
func (t *templateFunctions) text(f func(...any) string) func(...any) (string, error) {
	return func(args ...any) (string, error) {
		for _, arg := range args {
			if text, ok := arg.(string); ok {
				if err := t.count(len(text)); err != nil {
					return "", err
				}
			}
		}
		return t.result(f(args...), nil)
	}
}

// result counts the result of a function.
func (t *templateFunctions) result(text string, err error) (string, error) {
	if err != nil {
		return t.fail(err)
	}
	return text, t.count(len(text))
}

func (t *templateFunctions) count(bytes int) error {
	if t.used += bytes; t.used > t.limit {
		_, err := t.fail(errTooLong)
		return err
	}
	return nil
}

func (t *templateFunctions) fail(err error) (string, error) {
	if t.err == nil {
		t.err = err
	}
	return "", err
}
