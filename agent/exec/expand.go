package exec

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

// Expand returns a copy of the spec's template in which the placeholders of hostname,
// environment and mounts are replaced, also in the options and labels of volumes. The
// placeholders are .Service.ID .Service.Name .Service.Labels .Node.ID .Node.Hostname
// .Node.Platform.OS .Node.Platform.Architecture .Task.ID .Task.Name .Task.Slot, in the
// syntax of text/template without loops and nested templates. An invalid placeholder is
// [ErrRejected], also in the tag of the log driver (see [LogAttributes]). The error does not quote
// variables and mounts, because they can contain secrets.
func Expand(s Spec) (*modelv1.TaskTemplate, error) {
	if s.Template.GetContainer() == nil {
		return nil, Rejected(errors.New("the task has no container template"))
	}
	t := proto.CloneOf(s.Template)
	c, values := t.GetContainer(), s.placeholderValues()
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
		fill(field, &c.Env[i])
	}
	for _, m := range c.Mounts {
		expandMount(m, fill)
	}
	if _, _, err := LogAttributes(s); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, Rejected(err)
	}
	return t, nil
}

// Hostname returns the host name that [Expand] gives a task. It returns "" if the template sets none, or one that
// Expand rejects.
func Hostname(s Spec) string {
	name, err := expand(s.Template.GetContainer().GetHostname(), s.placeholderValues())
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
	pin, pinned := m.GetVolumeOptions()[pinOption]
	fillAll("volume-opt", m.GetVolumeOptions())
	if pinned {
		m.VolumeOptions[pinOption] = pin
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

func (s Spec) placeholderValues() placeholders {
	var p placeholders
	p.Service.ID, p.Service.Name, p.Service.Labels = s.Service.String(), s.ServiceName, s.ServiceLabels
	p.Node.ID, p.Node.Hostname = s.Node.String(), s.NodeHostname
	p.Node.Platform.OS, p.Node.Platform.Architecture = cmp.Or(s.NodeOS, runtime.GOOS), cmp.Or(s.NodeArchitecture, runtime.GOARCH)
	p.Task.ID, p.Task.Name = s.Task.String(), s.Name()
	p.Task.Slot = s.Node.String()
	if s.Slot != 0 {
		p.Task.Slot = fmt.Sprint(s.Slot)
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
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	functions := &templateFunctions{limit: functionBytes}
	t, err := template.New("value").Option("missingkey=error").Funcs(functions.functions()).Parse(text)
	if err != nil {
		return "", errTemplate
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
		return "", errTemplate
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
