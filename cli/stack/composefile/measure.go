package composefile

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// A measurement finds out what the files of a stack expand to. It follows their references as compose-go does, which
// has no limits of its own. It leaves the errors in references to compose-go.
type measurement struct {
	budget
	// keepVariables reports that the variables in stack files are not replaced.
	keepVariables bool
	outline
	// seen contains the paths of the files that are included or extended.
	seen map[string]bool
	// including contains the files, and extending the files and names of the services, that lead to the present node.
	including map[string]bool
	extending map[[2]string]bool
}

// An outline has what the merged project of compose-go does not show: which document says what, and with which variables.
type outline struct {
	// others contains the documents of the files that are included or extended.
	others []document
	// layers contains the definitions of each service, with those that it extends, in the order in which they are merged.
	layers  map[string][]definition
	volumes []definition
	// written contains the original text of each value that had a dollar sign.
	written    map[*yaml.Node]string
	incomplete incompleteValues
}

// A definition is the expanded text of a service or a volume in one document.
type definition struct {
	scope
	file, name string
	node       *yaml.Node
}

// definitions returns the definitions in one section of an expanded document, in their order.
func definitions(in scope, file string, section *yaml.Node) (all []definition) {
	if section != nil && section.Kind == yaml.MappingNode {
		for i := 0; i < len(section.Content); i += 2 {
			all = append(all, definition{in, file, section.Content[i].Value, section.Content[i+1]})
		}
	}
	return all
}

// A service is the definition of a service.
type service struct {
	definition
	// neighbours are the services that it can extend without naming a file.
	neighbours services
}

// services contains the definitions of services by name.
type services map[string][]service

func (s services) add(more services) {
	for name, definitions := range more {
		s[name] = append(s[name], definitions...)
	}
}

// measure returns the outline of the stack with these variables, or an error if the stack exceeds a limit.
func (f *File) measure(env types.Mapping, keepVariables bool) (outline, error) {
	m := &measurement{budget: f.envBudget, keepVariables: keepVariables,
		outline: outline{layers: make(map[string][]definition), written: make(map[*yaml.Node]string), incomplete: maps.Clone(f.incomplete)},
		seen:    make(map[string]bool), including: make(map[string]bool), extending: make(map[[2]string]bool)}
	lookup := withVariables(withVariables(noVariables, map[string]string{consts.ComposeProjectName: projectName}), env)
	_, err := m.project(scope{f.details.WorkingDir, f.details.WorkingDir, lookup}, f.documents)
	return m.outline, err
}

// project measures documents that are merged, and returns their services with the included ones.
func (m *measurement) project(in scope, documents []document) (services, error) {
	all := services{}
	err := m.expandEach(in, documents, func(file string, root *yaml.Node) error {
		known := services{}
		for _, item := range items(setting(root, "include")) {
			included, err := m.include(in, Place{File: file, Line: item.Line}, item)
			if err != nil {
				return err
			}
			known.add(included)
		}
		for _, s := range known.define(in, file, root) {
			if err := m.service(s.name, s); err != nil {
				return err
			}
		}
		all.add(known)
		m.volumes = append(m.volumes, definitions(in, file, setting(root, "volumes"))...)
		return nil
	})
	return all, err
}

// expandEach calls do with the expansion of each document.
func (m *measurement) expandEach(in scope, documents []document, do func(file string, root *yaml.Node) error) error {
	if len(documents) > maxMerged {
		d := documents[maxMerged]
		return fmt.Errorf("%s: more than %d files and YAML documents are merged", Place{File: d.file, Line: d.root.Line}, maxMerged)
	}
	for _, d := range documents {
		e := expansion{budget: &m.budget, file: d.file, written: m.written}
		if !m.keepVariables {
			e.lookup = in.lookup
		}
		root, err := e.expand(d.root)
		if err == nil {
			err = do(d.file, root)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// define adds the services of an expanded document, and returns them in its order. compose-go treats jobs alike.
func (s services) define(in scope, file string, root *yaml.Node) (defined []service) {
	for _, section := range []string{"services", "jobs"} {
		for _, d := range definitions(in, file, setting(root, section)) {
			one := service{d, s}
			s[d.name], defined = append(s[d.name], one), append(defined, one)
		}
	}
	return defined
}

// service measures what s has beyond its own text, and adds s to the layers of the service owner, which is s or extends it.
func (m *measurement) service(owner string, s service) error {
	if err := m.servicePorts(s); err != nil {
		return err
	}
	at := Place{File: s.file, Line: s.node.Line}
	for _, name := range items(setting(s.node, "environment")) {
		m.counting(s.lookup)(name.Value) // a name alone gets the value of its variable
	}
	for _, container := range append([]*yaml.Node{s.node}, items(setting(s.node, "pre_start"))...) {
		var files []string
		for _, file := range items(setting(container, "label_file")) {
			files = append(files, resolve(s.dir, paths.ExpandUser(file.Value)))
		}
		if _, err := m.readVariables(at, files, noVariables); err != nil {
			return err
		}
	}
	if extends := setting(s.node, "extends"); extends != nil {
		if err := m.extends(owner, s, extends); err != nil {
			return err
		}
	}
	m.layers[owner] = append(m.layers[owner], s.definition)
	return m.checkAt(at)
}

// servicePorts counts the ports of a service.
func (m *measurement) servicePorts(s service) error {
	for _, item := range items(setting(s.node, "ports")) {
		ports, _ := types.ParsePortConfig(item.Value) // the long form is one port, and Project returns other errors
		m.ports += max(1, len(ports))
		if err := m.checkAt(Place{File: s.file, Line: item.Line}); err != nil {
			return err
		}
	}
	return nil
}

// extends measures the copy that a service gets of another one.
func (m *measurement) extends(owner string, s service, extends *yaml.Node) (err error) {
	name, file, bases := cmp.Or(setting(extends, "service"), extends).Value, s.file, s.neighbours
	path := textOf(setting(extends, "file"))
	if path != "" {
		file = resolve(s.dir, paths.ExpandUser(path))
	}
	key := [2]string{file, name}
	if m.extending[key] { // compose-go names the cycle
		return nil
	}
	m.extending[key] = true
	defer delete(m.extending, key)
	if path != "" {
		if bases, err = m.extendedFile(s.scope, Place{File: s.file, Line: extends.Line}, file); err != nil {
			return err
		}
	}
	for _, base := range bases[name] {
		if _, err := (&expansion{budget: &m.budget, file: base.file}).expand(base.node); err != nil {
			return err
		}
		if err := m.service(owner, base); err != nil {
			return err
		}
	}
	return nil
}

// extendedFile measures a file that a service extends, and returns its services. compose-go reads the ports of all of
// them once, and copies the whole file for each use.
func (m *measurement) extendedFile(in scope, at Place, path string) (services, error) {
	isNew := !m.seen[path]
	documents, err := m.readDocuments(at, path)
	if err != nil {
		return nil, err
	}
	in.dir = filepath.Dir(path)
	all := services{}
	return all, m.expandEach(in, documents, func(file string, root *yaml.Node) error {
		for _, s := range all.define(in, file, root) {
			if isNew {
				if err := m.servicePorts(s); err != nil {
					return err
				}
			}
		}
		return nil
	})
}
