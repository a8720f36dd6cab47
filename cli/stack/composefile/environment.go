package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/textfile"
)

// readEnvironment reads the variables of a file .env, which need not exist, and of the environment. A
// directory with this name is often a virtual environment of Python. The errors and warnings contain no
// values, because these can be secrets.
func (f *File) readEnvironment(path string, environ []string) error {
	process := types.NewMapping(environ)
	text, err := textfile.Read(path, maxBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !isDirectory(path) {
		return err
	}
	env := types.Mapping{}
	f.incomplete = incompleteValues{}
	if err := f.envBudget.parseVariables(path, text, env, withVariables(noVariables, process), f.incomplete); err != nil {
		return err
	}
	maps.Copy(env, process)
	f.details.Environment, f.envWarnings = env, unsetInEnvFile(path, text, env)
	return nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// noVariables is a lookup that finds nothing.
func noVariables(string) (string, bool) { return "", false }

// withVariables returns a lookup that finds the variables of outer, and otherwise those of a map.
func withVariables(outer template.Mapping, variables map[string]string) template.Mapping {
	return func(name string) (string, bool) {
		value, set := outer(name)
		if !set {
			value, set = variables[name]
		}
		return value, set
	}
}

// envEntry matches the lines of one entry in a file .env, or any other line. A value in quotation marks can have several lines.
var envEntry = lazy.Regexp(`(?s)\A(?:[^=:#\n]*[=:][\t\v\f\r \x{85}\x{a0}]*(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'))*[^\n]*\n?`)

// parseVariables adds the variables of a file in the format of .env to a map. Their values can refer to those of outer. It
// gives the parser one entry at a time, because the parser's errors do not name the line at which an entry begins.
func (b *budget) parseVariables(path string, text []byte, variables map[string]string, outer template.Mapping, incomplete incompleteValues) error {
	known := withVariables(outer, variables)
	counting := b.counting(known)
	for at := (Place{File: path, Line: 1}); len(text) > 0; {
		entry := envEntry().Find(text)
		b.values++
		b.addText(string(entry))
		if err := b.checkAt(at); err != nil {
			return err
		}
		defined, used := map[string]string{}, map[string]bool{} // a variable in a comment or in single quotes is not used
		err := dotenv.ParseWithFormat(bytes.NewReader(entry), "", defined, func(name string) (string, bool) {
			used[name] = true
			return counting(name)
		}, dotenv.DotEnv)
		if err := b.checkAt(at); err != nil {
			return err
		}
		if err != nil {
			return fmt.Errorf("%s: %s", at, envFault(err))
		}
		incomplete.add(at, string(entry), defined, used, known)
		maps.Copy(variables, defined)
		text, at.Line = text[len(entry):], at.Line+bytes.Count(entry, []byte("\n"))
	}
	return nil
}

// envFault returns an error of the parser without the text of the file.
func envFault(err error) string {
	if missing, ok := errors.AsType[*template.MissingRequiredError](err); ok {
		return missingVariable(missing).Error()
	}
	switch text := err.Error(); {
	case strings.Contains(text, "unterminated quoted value"):
		return "a quotation mark is not closed"
	case strings.Contains(text, "variable name"), strings.Contains(text, "key cannot contain a space"):
		return "want NAME=VALUE"
	}
	return invalidVariable
}

// envVariable matches a variable as variable does, and the dollar signs that a file .env escapes with "\".
var envVariable = lazy.Regexp(`\\\$|` + variable().String())

// unsetInEnvFile returns a warning for each variable that a value of a file .env refers to and that is not set.
// It is often a part of a password.
func unsetInEnvFile(path string, text []byte, env types.Mapping) (warnings []string) {
	for i, line := range strings.Split(string(text), "\n") {
		_, value, _ := strings.Cut(line, "=")
		if strings.HasPrefix(strings.TrimSpace(line), "#") || strings.HasPrefix(value, "'") {
			continue
		}
		for _, m := range envVariable().FindAllStringSubmatch(value, -1) {
			if _, set := env[m[1]+m[2]]; m[1]+m[2] != "" && !set {
				warnings = append(warnings, fmt.Sprintf("%s: line %d: a $ refers to a variable that is not set, so it is replaced by an empty text; a dollar sign is written as $$", path, i+1))
				break
			}
		}
	}
	return warnings
}
