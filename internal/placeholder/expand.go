package placeholder

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// expandedBytes limits the size of one expanded value, to protect the agent's memory.
	expandedBytes = 64 << 10
	// functionBytes limits the texts that the functions in one value take and return.
	functionBytes = 4 * expandedBytes
)

// MaxHostname is the longest host name that Linux allows, in bytes.
const MaxHostname = 64

// Expand returns a copy of the task's template in which the placeholders of hostname,
// environment and mounts are replaced, also in the options and labels of volumes. The
// placeholders are .Service.ID .Service.Name .Service.Labels .Node.ID .Node.Hostname
// .Node.Platform.OS .Node.Platform.Architecture .Task.ID .Task.Name .Task.Slot, in the
// syntax of text/template without loops and nested templates. An invalid placeholder is
// [taskstate.ErrRejected], also in the tag of the log driver (see [LogAttributes]). The error does not quote
// variables and mounts, because they can contain secrets. Expand only checks a secret variable, and leaves its text to
// [SecretVariables].
func Expand(task Task) (*modelv1.TaskTemplate, error) {
	if task.Template.GetContainer() == nil {
		return nil, taskstate.Reject(errors.New("the task has no container template"))
	}
	t := proto.CloneOf(task.Template)
	c, values := t.GetContainer(), task.placeholderValues()
	var errs []error
	fill := func(field string, value *string) {
		filled, err := expand(*value, values)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", field, err))
			return
		}
		*value = filled
	}
	fill(fmt.Sprintf("hostname %.100q", c.GetHostname()), &c.Hostname)
	if n := len(c.GetHostname()); n > MaxHostname {
		errs = append(errs, fmt.Errorf("hostname %.100q has %d characters, Linux allows %d", c.GetHostname(), n, MaxHostname))
	}
	for i, variable := range c.Env {
		field := "env"
		if name, _, found := strings.Cut(variable, "="); found {
			field += " " + name
		}
		if !secretenv.Is(variable) {
			fill(field, &c.Env[i])
		} else if err := checkSecretVariable(task, variable); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", field, err))
		}
	}
	for _, m := range c.Mounts {
		expandMount(m, fill)
	}
	if _, _, err := LogAttributes(task); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, taskstate.Reject(err)
	}
	return t, nil
}

// Hostname returns the host name that [Expand] gives a task. It returns "" if the template sets none, or one that
// Expand rejects.
func Hostname(task Task) string {
	name, err := expand(task.Template.GetContainer().GetHostname(), task.placeholderValues())
	if err != nil || len(name) > MaxHostname {
		return ""
	}
	return name
}

// expandMount replaces the placeholders of a mount with fill. The option pin stays as it is, because the
// managers read it before they choose a node.
func expandMount(m *modelv1.Mount, fill func(field string, value *string)) {
	fill("mount source", &m.Source)
	fill("mount target", &m.Target)
	fillAll := func(field string, texts map[string]string) {
		for _, key := range slices.Sorted(maps.Keys(texts)) {
			value := texts[key]
			fill(field+" "+key, &value)
			texts[key] = value
		}
	}
	fillAll("volume-label", m.GetVolumeLabels())
	pin, pinned := m.GetVolumeOptions()[volumespec.PinOption]
	fillAll("volume-opt", m.GetVolumeOptions())
	if pinned {
		m.VolumeOptions[volumespec.PinOption] = pin
	}
}

// placeholders holds the values that a template may use.
type placeholders struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Node nodePlaceholders
	Task struct{ ID, Name, Slot string }
}

type nodePlaceholders struct {
	ID, Hostname string
	Platform     struct{ OS, Architecture string } // as in the node's description
}

func (task Task) placeholderValues() placeholders {
	var p placeholders
	p.Service.ID, p.Service.Name, p.Service.Labels = task.Service.String(), task.ServiceName, task.ServiceLabels
	p.Node.ID, p.Node.Hostname = task.Node.String(), task.NodeHostname
	p.Node.Platform.OS, p.Node.Platform.Architecture = cmp.Or(task.NodeOS, runtime.GOOS), cmp.Or(task.NodeArchitecture, runtime.GOARCH)
	p.Task.ID, p.Task.Name = task.ID.String(), task.Name()
	p.Task.Slot = task.Node.String()
	if task.Slot != 0 {
		p.Task.Slot = fmt.Sprint(task.Slot)
	}
	return p
}

var (
	errTemplate = errors.New("invalid template; want placeholders like {{.Service.Name}}")
	errTooLong  = fmt.Errorf("expands to more than %d bytes", expandedBytes)
)

// expand returns text with its placeholders replaced by values, a struct like placeholders. It never
// returns the errors of text/template, because they quote the text.
func expand(text string, values any) (string, error) {
	if secretenv.Is(text) {
		return "", errors.New("only a variable can have a secret")
	}
	return expandWithSecrets(text, values, nil)
}

// expandWithSecrets is expand with the data of secrets by target, unless that map is nil.
func expandWithSecrets(text string, values any, secrets map[string]string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	limited := &templateFunctions{limit: functionBytes}
	functions := limited.functions()
	if secrets != nil {
		functions[secretenv.Function] = func(target string) (string, error) { return limited.result(secrets[target], nil) }
		functions["urlquery"] = limited.text(escapeForURL)
	}
	t, err := template.New("value").Option("missingkey=error").Funcs(functions).Parse(text)
	if err != nil {
		return "", invalidTemplate(text)
	}
	if err := new(templateCheck).list(t.Root); err != nil {
		return "", err
	}
	out := limitedBuilder{limit: expandedBytes}
	switch err := t.Execute(&out, values); {
	case errors.Is(err, errTooLong):
		return "", errTooLong
	case err != nil:
		if name := unknownPlaceholder(t.Root, values); name != "" {
			return "", fmt.Errorf("unknown placeholder %s", name)
		}
		return "", invalidTemplate(text)
	}
	return out.String(), nil
}

// unknownPlaceholder returns the first placeholder below .Service, .Node or .Task that
// has no value; "" if all have one.
func unknownPlaceholder(list *parse.ListNode, values any) (name string) {
	for i := 0; list != nil && i < len(list.Nodes) && name == ""; i++ {
		switch n := list.Nodes[i].(type) {
		case *parse.ActionNode:
			name = unknownArgument(n.Pipe, values)
		case *parse.IfNode:
			name = cmp.Or(unknownArgument(n.Pipe, values), unknownPlaceholder(n.List, values), unknownPlaceholder(n.ElseList, values))
		case *parse.WithNode: // the placeholders in its first part refer to another value
			name = cmp.Or(unknownArgument(n.Pipe, values), unknownPlaceholder(n.ElseList, values))
		}
	}
	return name
}

// unknownArgument is unknownPlaceholder for the arguments of one action.
func unknownArgument(pipe *parse.PipeNode, values any) string {
	for _, command := range pipe.Cmds {
		for _, arg := range command.Args {
			field, ok := arg.(*parse.FieldNode)
			if !ok || !slices.Contains([]string{"Service", "Node", "Task"}, field.Ident[0]) {
				continue
			}
			single := template.Must(template.New("value").Option("missingkey=error").Parse("{{" + field.String() + "}}"))
			if single.Execute(io.Discard, values) != nil {
				return field.String()
			}
		}
	}
	return ""
}

// limitedBuilder is a strings.Builder that returns errTooLong beyond a limit in bytes.
type limitedBuilder struct {
	strings.Builder
	limit int
}

func (b *limitedBuilder) Write(p []byte) (int, error) {
	if b.Len()+len(p) > b.limit {
		return 0, errTooLong
	}
	return b.Builder.Write(p)
}

// VisibleTaskTemplate returns the [volumespec.VisibleTemplate] of a task, with the placeholders replaced. They stay if a label that
// they need was removed after the task had started.
func VisibleTaskTemplate(task Task) *modelv1.TaskTemplate {
	task.Template = volumespec.VisibleTemplate(task.Template) // first, because a value can hide the end of a password
	expanded, err := Expand(task)
	if err != nil {
		return task.Template
	}
	return volumespec.VisibleTemplate(expanded)
}
