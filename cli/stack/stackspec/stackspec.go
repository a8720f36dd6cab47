// Package stackspec translates a compose project into the objects of a stack: networks, secrets,
// configs and services.
//
// The objects have the names and labels that "docker stack deploy" gives them, so that both commands
// can change the same stack. Package composefile reads the project from stack files; the managers
// check the values that need no knowledge of stack files.
//
// Invariant: each setting of the project either has its effect, or a fault or a warning names it.
package stackspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultNetwork is the network of services without networks. It needs no declaration.
const defaultNetwork = "default"

// A Path is the place of a setting in a stack file: services, web, image.
type Path []string

// With returns the path of a setting below p.
func (p Path) With(keys ...string) Path { return append(slices.Clip(p), keys...) }

// String returns the path as people write it: services.web.image.
func (p Path) String() string { return strings.Join(p, ".") }

// A Fault is a setting that prevents a deployment, or a warning about one that does not.
type Fault struct {
	Path Path
	Text string
	// Ignorable reports that the stack can be deployed without the setting.
	Ignorable bool
}

// A Stack contains the objects of a stack, by name.
type Stack struct {
	Name     string
	Networks []Network
	Files    []File
	Services []Service
	// Inactive contains the names of the services that are left out because of their profiles.
	Inactive []string
	// Faults prevent the deployment, Warnings do not.
	Faults, Warnings []Fault
}

// A Network is a network that services of the stack use.
type Network struct {
	Path Path
	Spec *modelv1.NetworkSpec
	// External reports that the network does not belong to the stack.
	External bool
}

// A File is a secret or config.
type File struct {
	Path Path
	Kind modelv1.FileKind
	Spec *modelv1.FileSpec
	Data []byte
	// External reports that the object does not belong to the stack. It then has no data.
	External bool
	// Declared is not empty for an external secret that a deployment creates if it is missing.
	Declared Declaration
}

// A Declaration says where the data of a declared secret comes from. Its values are keys of x-skep.
type Declaration string

const (
	// Supplied means that a supplier replaces the first data, which is a placeholder.
	Supplied Declaration = "supplied"
	// Generated means that the first data is a random password.
	Generated Declaration = "generated"
)

// A Service is a service of the stack. Its template refers to secrets and configs by name, and has no
// networks.
type Service struct {
	Path     Path
	Spec     *modelv1.ServiceSpec
	Template *modelv1.TaskTemplate
	Networks []*controlv1.NetworkRef
	// DefaultReplicas reports that the files have no number of replicas. That of Spec applies only to a new service.
	DefaultReplicas bool
	DependsOn       []Dependency
	// NotExclusive reports that the files have "exclusive: false". Without the key, an exclusive service stays so.
	NotExclusive bool
	// Canaries is the number of slots that an update changes before its promotion. 0: all.
	Canaries uint64
	// RunOnDeploy reports that a deployment runs the job although it has a schedule.
	RunOnDeploy bool
}

// Options contains what a translation needs besides the project. Every function but HasKey is required.
type Options struct {
	// Stack is the name of the stack.
	Stack string
	// Ignore lists settings that are left out if they are not supported, each as a path or a part of one.
	Ignore []string
	// LookupEnv returns an environment variable and whether it is set.
	LookupEnv func(name string) (string, bool)
	// ReadEnvFile returns the variables of an environment file as KEY=VALUE. A missing file is an error
	// only if it is required.
	ReadEnvFile func(path string, required bool) ([]string, error)
	// ReadData returns the bytes of the file of a secret or config.
	ReadData func(path string) ([]byte, error)
	// HasKey reports whether the files have a setting, whatever its value is.
	HasKey func(path ...string) bool
}

// Translate returns the objects of the stack that p describes. The objects are complete only if the
// result has no faults.
func Translate(p *types.Project, o Options) *Stack {
	t := &translator{Options: o, project: p, out: &Stack{Name: o.Stack}, networks: make(map[string]bool)}
	t.checkKeys(nil, p, "name services networks volumes secrets configs", nil)
	for _, key := range slices.Sorted(maps.Keys(p.Services)) {
		if t.isActive(key) {
			t.out.Services = append(t.out.Services, t.service(key, p.Services[key]))
		} else {
			t.leaveOut(key)
		}
	}
	if len(t.out.Services) == 0 {
		t.fault(Path{"services"}, "the stack has no service")
	}
	t.checkExtensions()
	t.stackNetworks()
	t.checkVolumes()
	t.files()
	return t.out
}

// A translator translates one project.
type translator struct {
	Options
	project *types.Project
	out     *Stack
	// networks contains the keys of the networks that services use. Docker creates no others.
	networks map[string]bool
}

// fault adds a fault.
func (t *translator) fault(at Path, format string, args ...any) {
	t.out.Faults = append(t.out.Faults, Fault{Path: at, Text: fmt.Sprintf(format, args...)})
}

func (t *translator) warn(at Path, format string, args ...any) {
	t.out.Warnings = append(t.out.Warnings, Fault{Path: at, Text: fmt.Sprintf(format, args...)})
}

// unsupported adds a fault for a setting that the swarm does not have, or a warning if the user ignores
// it.
func (t *translator) unsupported(at Path, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if t.ignores(at) {
		t.warn(at, "ignored: %s", text)
		return
	}
	t.out.Faults = append(t.out.Faults, Fault{Path: at, Text: text, Ignorable: true})
}

// ignores reports whether Ignore contains the path or a part of it.
func (t *translator) ignores(at Path) bool {
	return slices.ContainsFunc(t.Ignore, func(part string) bool {
		return part != "" && strings.Contains("."+at.String()+".", "."+part+".")
	})
}

// name returns the name of an object in the swarm. An external one has no prefix.
func (t *translator) name(typed, key string, external bool) string {
	switch {
	case typed != "":
		return typed
	case external:
		return key
	}
	return t.Stack + "_" + key
}

// labels returns a copy of labels with that of the stack. A stack file cannot change it, because the objects would
// then belong to another stack.
func (t *translator) labels(labels map[string]string) map[string]string {
	out := make(map[string]string, len(labels)+1)
	maps.Copy(out, labels)
	out[clusterspec.StackLabel] = t.Stack
	return out
}
