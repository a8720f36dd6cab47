package composefile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
)

// The settings that say who can connect to a container, what it can read and write, and as whom. An empty text in them gives
// more access: ":5432:5432" is a port for all clients, "/:/data" mounts the whole host, and an empty user is root.
var (
	serviceAccess = []string{"ports", "volumes", "devices", "user"}
	volumeAccess  = []string{"name", "external.name", "driver_opts.device", "driver_opts.o"}
)

// An accessFault is a setting that gives more access than its author means.
type accessFault struct {
	file       string
	line       int
	path, text string
}

// checkAccess returns an error for each empty variable in a setting that gives access, and for each mount that compose-go would
// read more widely than it is written. As for ${NAME:?}, it does not matter whether the service is deployed.
func (o outline) checkAccess() error {
	var found []accessFault
	for _, layers := range o.layers {
		for _, d := range layers {
			empty := o.emptyVariables(d, "services", serviceAccess)
			if len(empty) == 0 { // otherwise the mounts are not those that the author means
				found = append(found, wrongMounts(d)...)
			}
			found = append(found, empty...)
		}
	}
	for _, d := range o.volumes {
		found = append(found, o.emptyVariables(d, "volumes", volumeAccess)...)
	}
	slices.SortFunc(found, func(a, b accessFault) int {
		return cmp.Or(cmp.Compare(a.file, b.file), cmp.Compare(a.line, b.line), cmp.Compare(a.path, b.path), cmp.Compare(a.text, b.text))
	})
	var faults []error
	for _, f := range slices.Compact(found) { // several services can extend the same one
		faults = append(faults, fmt.Errorf("%s: %s: %s", Place{File: f.file, Line: f.line}, f.path, f.text))
	}
	return errors.Join(faults...)
}

// emptyVariables returns a fault for each value with an empty variable in some settings of a definition.
func (o outline) emptyVariables(d definition, section string, settings []string) (found []accessFault) {
	var visit func(path string, n *yaml.Node)
	visit = func(path string, n *yaml.Node) {
		if name := emptyVariable(o.written[n], d.lookup); name != "" {
			found = append(found, accessFault{d.file, n.Line, path, fmt.Sprintf("the variable %s has no value; %s", name, setOrAllow(name))})
		} else if name, gap := o.incomplete.usedIn(o.written[n], d.lookup); name != "" {
			found = append(found, accessFault{d.file, n.Line, path,
				fmt.Sprintf("the value of %s lacks the variable %s, which has no value at %s; %s", name, gap.variable, gap.at, setOrAllow(gap.variable))})
		}
		for i, item := range n.Content {
			switch {
			case n.Kind == yaml.SequenceNode:
				visit(fmt.Sprintf("%s.%d", path, i), item)
			case i%2 == 1 && setting(n, n.Content[i-1].Value) == item: // an own key hides a merged one
				visit(path+"."+n.Content[i-1].Value, item)
			}
		}
	}
	for _, path := range settings {
		n := d.node
		for key := range strings.SplitSeq(path, ".") {
			n = setting(n, key)
		}
		if n != nil {
			visit(section+"."+d.name+"."+path, n)
		}
	}
	return found
}

func setOrAllow(variable string) string {
	return fmt.Sprintf("set it, or write ${%s:-} if the setting may then give more access", variable)
}

// unguarded matches the escaped "$$", and the beginning of each variable whose empty value is used as it is: $NAME, ${NAME},
// ${NAME?error} and ${NAME-default}.
var unguarded = lazy.Regexp(`\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(\}|\?|-\}?))`)

// emptyVariable returns the first variable that puts an empty text into a value although the file does not provide for that,
// or "". A variable in a default counts only if the default is used.
func emptyVariable(text string, lookup template.Mapping) string {
	required := unguarded().ReplaceAllStringFunc(text, func(match string) string {
		m := unguarded().FindStringSubmatch(match)
		name, operator := m[1]+m[2], m[3]
		value, set := lookup(name)
		if hasDefault := operator == "-}" || operator == "-" && !set; name == "" || value != "" || hasDefault {
			return match
		}
		return "${" + name + ":?}" + match
	})
	if required == text {
		return ""
	}
	_, err := template.Substitute(required, lookup)
	if missing, ok := errors.AsType[*template.MissingRequiredError](err); ok {
		return missing.Variable
	}
	return ""
}

// wrongMounts returns a fault for each mount with an unknown option, and for each bind mount whose source is empty. compose-go
// would make the directory of the stack file its source.
func wrongMounts(d definition) (found []accessFault) {
	for i, item := range items(setting(d.node, "volumes")) {
		add := func(text string) {
			found = append(found, accessFault{d.file, item.Line, fmt.Sprintf("services.%s.volumes.%d", d.name, i), text})
		}
		if option, unknown := unknownOption(item.Value); unknown {
			add(fmt.Sprintf("the option %.40q does not exist; want ro, rw, nocopy or a propagation such as rslave", option))
		}
		if options := optionsOf(item.Value); slices.Contains(options, "ro") && slices.Contains(options, "rw") {
			add("it has both ro and rw; want one of them")
		}
		if source := setting(item, "source"); textOf(setting(item, "type")) == types.VolumeTypeBind && source != nil && source.Value == "" {
			add(`the source is empty; want a path, or "." for the directory of the stack file`)
		}
	}
	return found
}
