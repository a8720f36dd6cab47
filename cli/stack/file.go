package stack

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fileFlag returns the flag that names the stack files.
func fileFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "compose-file", Aliases: []string{"c"}, KeepSpace: true,
		Usage: "read the stack from `FILE`, or from standard input with -; the settings of later files win"}
}

// ignoreFlag returns the flag that leaves out settings.
func ignoreFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "ignore", KeepSpace: true, Usage: "leave out the setting `KEY`, such as logging.driver, if it is not supported"}
}

// readFiles reads the stack files that the flags name.
func readFiles(c *cli.Context, s *iostreams.Streams) (*composefile.File, error) {
	paths := c.StringSlice("compose-file")
	if len(paths) == 0 || slices.Contains(paths, "") {
		return nil, iostreams.WithHint(iostreams.UsageError("%s: no stack file given", iostreams.CommandPath(c.Command.HelpName)), "name it with --compose-file FILE")
	}
	return composefile.Read(composefile.Options{Paths: paths, ReadText: s.ReadText, Environ: s.Environ()})
}

// A source is a stack as its files describe it.
type source struct {
	*stackspec.Stack
	// file is nil in a rollback.
	file *composefile.File
}

// loadHeadroom is how much more garbage may arise between two collections while stack files are loaded. compose-go makes much
// of it for a large stack, beside a heap so small that Go would collect all the time.
const loadHeadroom = 32 << 20

// load reads the stack with the given name. It returns one error for each fault that can be found without
// the swarm, and prints warnings.
func load(ctx context.Context, c *cli.Context, s *iostreams.Streams, name string) (source, error) {
	defer runtime.KeepAlive(make([]byte, loadHeadroom)) // it counts as live heap, and its pages are never touched
	file, wrongTypes := readFiles(c, s)
	if file == nil {
		return source{}, brief(wrongTypes)
	}
	project, err := file.Project(ctx)
	wrongTypes = errors.Join(wrongTypes, err)
	if project == nil {
		return source{}, brief(wrongTypes)
	}
	warned := make(map[string]bool) // several services can have the same environment file
	warn := func(text string) {
		if !warned[text] {
			s.Warn(text)
		}
		warned[text] = true
	}
	in := &inputs{lookup: file.LookupEnv, warn: warn}
	out := source{file: file, Stack: stackspec.Translate(project, stackspec.Options{
		Stack: name, Ignore: c.StringSlice("ignore"), LookupEnv: in.lookupEnv, ReadData: in.data, ReadEnvFile: in.envFile, HasKey: file.Has,
	})}
	if err := in.err(); err != nil {
		return source{}, fmt.Errorf("%s: %w", file.At().File, err)
	}
	s.Warnings(file.Warnings())
	for _, w := range out.sorted(out.Warnings) {
		s.Warn(out.describe(w))
	}
	out.checkObjects()
	out.checkDoubleNames()
	if wrongTypes == nil && len(out.Faults) == 0 {
		return out, nil // the leader compares the ports, also with those of other stacks
	}
	out.checkPorts()
	return out, errors.Join(brief(wrongTypes), out.err())
}

// checkObjects adds the faults that the managers would find in each object. An object with other faults is not
// complete. It removes faults that exist only because a setting is left out, such as that of a service without an image.
func (s source) checkObjects() {
	known := slices.Clone(s.Faults)
	s.Faults = slices.DeleteFunc(s.Faults, func(f stackspec.Fault) bool {
		return slices.ContainsFunc(s.file.LeftOut, func(path []string) bool { return len(path) >= len(f.Path) && slices.Equal(f.Path, path[:len(f.Path)]) })
	})
	addFault := func(at stackspec.Path, err error) {
		if !slices.ContainsFunc(known, func(f stackspec.Fault) bool { return strings.HasPrefix(f.Path.String()+".", at.String()+".") }) {
			s.addFault(at, err)
		}
	}
	for _, n := range s.Networks {
		if !n.External {
			addFault(n.Path, networkspec.Check(n.Spec))
		}
	}
	for _, f := range s.Files {
		if f.Declared != "" {
			addFault(f.Path, filespec.Check(f.Kind, f.Spec, []byte("the leader chooses the data")))
		} else if !f.External {
			addFault(f.Path, filespec.Check(f.Kind, f.Spec, f.Data))
		}
	}
	for _, svc := range s.Services {
		_, _, err := servicespec.Complete(svc.Spec, connected(svc))
		addFault(svc.Path, err)
		addFault(svc.Path, filespec.CheckReferences(svc.Spec.GetName(), svc.Template))
		addFault(svc.Path.With("networks"), servicespec.CheckNetworks(svc.Spec.GetName(), svc.Networks))
		if len(svc.Networks) > 0 { // otherwise the service has a network that does not exist
			addFault(svc.Path.With("ports"), portspec.Check(svc.Spec, connected(svc)))
		}
	}
}

// checkPorts adds a fault for each port that two services publish.
func (s source) checkPorts() {
	publishers := portspec.Publishers{}
	for _, svc := range s.Services {
		for _, text := range publishers.Add(svc.Spec, svc.Template) {
			s.Faults = append(s.Faults, stackspec.Fault{Path: svc.Path.With("ports"), Text: text})
		}
	}
}

// checkDoubleNames adds a fault for each network, secret or config that the stack would create a second time.
func (s source) checkDoubleNames() {
	first := make(map[[2]string]stackspec.Path) // by section and name
	check := func(at stackspec.Path, name string, external bool) {
		switch key := [2]string{at[0], name}; {
		case external:
		case first[key] != nil:
			s.Faults = append(s.Faults, stackspec.Fault{Path: at, Text: fmt.Sprintf("%s has the name %s too", first[key], name)})
		default:
			first[key] = at
		}
	}
	for _, n := range s.Networks {
		check(n.Path, n.Spec.GetName(), n.External)
	}
	for _, f := range s.Files {
		check(f.Path, f.Spec.GetName(), f.External)
	}
}

// connected returns the template of a service as if its networks were known, because the valid settings of a
// container depend on them.
func connected(s stackspec.Service) *modelv1.TaskTemplate {
	t := proto.CloneOf(s.Template)
	for _, ref := range s.Networks {
		if ref.GetRef() != clusterspec.HostNetwork {
			t.Networks = append(t.Networks, &modelv1.NetworkMembership{Aliases: ref.GetAliases()})
		}
	}
	return t
}

// addFault adds an error about the object at a path, if there is one. The error begins with the name of the
// object, which the path replaces.
func (s source) addFault(at stackspec.Path, err error) {
	if err != nil {
		_, text, found := strings.Cut(err.Error(), ": ")
		if !found {
			text = err.Error()
		}
		s.Faults = append(s.Faults, stackspec.Fault{Path: at, Text: text})
	}
}

// sorted returns faults in the order of their lines.
func (s source) sorted(faults []stackspec.Fault) []stackspec.Fault {
	if s.file == nil {
		return faults
	}
	places := make(map[string]composefile.Place, len(faults)) // each costs a search in the files
	for _, f := range faults {
		places[f.Path.String()] = s.file.At(f.Path...)
	}
	return slices.SortedStableFunc(slices.Values(faults), func(a, b stackspec.Fault) int { return places[a.Path.String()].Compare(places[b.Path.String()]) })
}

func (s source) describe(f stackspec.Fault) string {
	switch {
	case len(f.Path) == 0:
		return f.Text
	case s.file == nil:
		return fmt.Sprintf("%s: %s", f.Path, f.Text)
	}
	return fmt.Sprintf("%s: %s: %s", s.file.At(f.Path...), f.Path, f.Text)
}

// err returns one error for each fault, or nil.
func (s source) err() error {
	var all []error
	var flags []string
	for _, f := range s.sorted(s.Faults)[:min(len(s.Faults), maxErrors)] {
		all = append(all, shorten(errors.New(s.describe(f))))
		if f.Ignorable {
			flags = append(flags, "--ignore "+f.Path.String())
		}
	}
	if len(s.Faults) > maxErrors {
		all = append(all, moreErrors(len(s.Faults)))
	}
	if len(flags) > 0 {
		hint := "to leave out a setting that is not supported: " + strings.Join(slices.Compact(flags), " ")
		all[len(all)-1] = iostreams.WithHint(all[len(all)-1], hint)
	}
	return errors.Join(all...)
}
