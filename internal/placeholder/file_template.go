package placeholder

import (
	"errors"
	"fmt"
	"strings"
	"text/template"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These limits protect the agent's memory and time. A secret or config that exceeds one is rejected.
const (
	// maxExpandedFile limits a secret or config after its expansion. It is the limit of a config.
	maxExpandedFile = 1000 << 10
	// maxFileFunctionBytes limits the texts that the functions in one template take and return.
	maxFileFunctionBytes = 4 << 20
)

// A FileTemplate is a secret or config with placeholders, which the agent fills in for each task. They
// are those of [Expand] and Docker's functions secret, config and env.
type FileTemplate struct {
	parsed *template.Template
	run    *fileExpansion
}

// ParseFileTemplate parses the data of a secret or config. The error contains the number of the line, but
// none of the data. Loops and nested templates are invalid, because they could occupy the agent forever.
func ParseFileTemplate(data []byte) (*FileTemplate, error) {
	text := string(data)
	if strings.Count(text, "{{") > maxArguments {
		return nil, errTooManyPlaceholders
	}
	t := &FileTemplate{run: &fileExpansion{}}
	parsed, err := template.New("file").Option("missingkey=error").Funcs(t.run.functions()).Parse(text)
	if err != nil {
		if m := parseErrorLine().FindStringSubmatch(err.Error()); m != nil {
			return nil, fmt.Errorf("invalid template in line %s", m[1])
		}
		return nil, errors.New("invalid template")
	}
	if len(parsed.Templates()) > 1 {
		return nil, errors.New("invalid template: define and block are not supported")
	}
	if parsed.Tree != nil { // nil for empty data
		if err := new(templateCheck).list(parsed.Root); err != nil {
			return nil, err
		}
	}
	t.parsed = parsed
	return t, nil
}

var parseErrorLine = lazy.Regexp(`^template: file:(\d+):`)

// Expand returns the file for one task. container has the expanded environment of the task. read returns
// the data of another secret or config of the task. Expand must not run twice at the same time.
func (t *FileTemplate) Expand(task Task, container *modelv1.ContainerSpec, read func(*modelv1.FileReference) ([]byte, error)) ([]byte, error) {
	*t.run = fileExpansion{templateFunctions: templateFunctions{limit: maxFileFunctionBytes}, task: task, env: container.GetEnv(), read: read}
	out := limitedBuilder{limit: maxExpandedFile}
	err := t.parsed.Execute(&out, task.placeholderValues())
	switch {
	case errors.Is(t.run.err, errTooLong):
		return nil, taskstate.Reject(errors.New("the functions of the template return too much data"))
	case t.run.err != nil:
		return nil, t.run.err
	case errors.Is(err, errTooLong):
		return nil, taskstate.Reject(fmt.Errorf("expands to more than %d KiB", maxExpandedFile>>10))
	case err != nil: // it can quote the file
		if name := unknownPlaceholder(t.parsed.Root, task.placeholderValues()); name != "" {
			return nil, taskstate.Reject(fmt.Errorf("unknown placeholder %s", name))
		}
		return nil, taskstate.Reject(errors.New("a placeholder has no value"))
	}
	return []byte(out.String()), nil
}

// A fileExpansion is one call of Expand.
type fileExpansion struct {
	templateFunctions
	task Task
	env  []string
	read func(*modelv1.FileReference) ([]byte, error)
	// secretNames has the names of the secret variables; nil before their first use.
	secretNames map[string]bool
}

// functions returns Docker's functions, and those of text/template with limits.
func (e *fileExpansion) functions() template.FuncMap {
	all := e.templateFunctions.functions()
	all["secret"] = func(target string) (string, error) {
		return e.file("secret", secretsDir, e.task.Template.GetSecrets(), target)
	}
	all["config"] = func(target string) (string, error) {
		return e.file("config", "/", e.task.Template.GetConfigs(), target)
	}
	all["env"] = e.variable
	return all
}

// variable returns the value of a variable. It refuses a secret variable, whose value can depend on this file.
func (e *fileExpansion) variable(name string) (string, error) {
	if e.secretNames == nil {
		e.secretNames = map[string]bool{}
		for _, variable := range e.task.Template.GetContainer().GetEnv() {
			if key, _, _ := strings.Cut(variable, "="); secretenv.Is(variable) {
				e.secretNames[key] = true
			}
		}
	}
	if e.secretNames[name] {
		return e.fail(taskstate.Reject(fmt.Errorf(`env %.100q: the variable has a secret; use {{secret "TARGET"}} here too`, name)))
	}
	for _, variable := range e.env {
		if key, value, found := strings.Cut(variable, "="); found && key == name {
			return e.result(value, nil)
		}
	}
	return "", nil
}

// file returns the data of the secret or config with the target, which can be relative to dir.
func (e *fileExpansion) file(kind, dir string, refs []*modelv1.FileReference, target string) (string, error) {
	full := absolute(dir, target)
	for _, r := range refs {
		if r.GetTarget() == full {
			data, err := e.read(r)
			return e.result(string(data), err)
		}
	}
	return e.fail(taskstate.Reject(fmt.Errorf("the service has no %s with the target %.100q", kind, target)))
}
