package composefile

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
)

// volumeOptions lists the options in the short form of a volume, "data:/data:ro".
var volumeOptions = append([]string{"ro", "rw", "nocopy", "z", "Z", "cached", "delegated", "consistent"}, format.Propagations...)

// oneLetterVolume matches the short form of a volume whose name has one letter. A path of Windows has a second path after it.
var oneLetterVolume = lazy.Regexp(`^[A-Za-z]:/[^:]*(:[^:/]+)?$`)

// withOneLetterVolumes keeps compose-go from taking the name of a volume for a drive of Windows. It gets the long form instead.
func withOneLetterVolumes(o *loader.Options) {
	casts := maps.Clone(o.Interpolate.TypeCastMapping)
	casts[tree.NewPath("services", tree.PathMatchAll, "volumes", tree.PathMatchList)] = func(text string) (any, error) {
		if !oneLetterVolume().MatchString(text) {
			return text, nil
		}
		v, err := format.ParseVolume("_" + text)
		return map[string]any{"type": v.Type, "source": text[:1], "target": path.Clean(v.Target), "read_only": v.ReadOnly,
			"volume": map[string]any{"nocopy": v.Volume != nil && v.Volume.NoCopy}}, err
	}
	o.Interpolate.TypeCastMapping = casts
}

// volumeWarnings returns a warning for each option of a volume that has no effect.
func (f *File) volumeWarnings() (warnings []string) {
	for _, d := range f.documents {
		d.visitItems("volumes", func(path string, v *yaml.Node) {
			if line := f.createsHostPath(v); line != 0 {
				warnings = append(warnings, fmt.Sprintf("%s: %s.bind.create_host_path: no effect: a swarm does not create the directory; "+
					"create it on each node that can run the service, or use a volume", Place{File: d.file, Line: line}, path))
			}
		})
	}
	return warnings
}

// unknownOption returns the first option in the short form of a volume that does not exist. compose-go ignores such an option, so
// a volume with a mistyped "ro" would be writable.
func unknownOption(text string) (option string, found bool) {
	for _, option := range optionsOf(text) {
		if !slices.Contains(volumeOptions, option) {
			return option, true
		}
	}
	return "", false
}

// optionsOf returns the options in the short form of a volume.
func optionsOf(text string) []string {
	if oneLetterVolume().MatchString(text) {
		text = "_" + text
	}
	v, err := format.ParseVolume(text)
	options, has := strings.CutPrefix(text, v.Source+":"+v.Target+":")
	if err != nil || !has { // compose-go returns the error
		return nil
	}
	return strings.Split(options, ",")
}

// createsHostPath returns the line in which a volume has create_host_path: true, or 0. The project does not tell: there,
// every bind mount has it.
func (f *File) createsHostPath(v *yaml.Node) (line int) {
	bind, _ := child(v, "bind", maxMerges)
	if bind == nil {
		return 0
	}
	value, line := child(bind, "create_host_path", maxMerges)
	var text string
	if value == nil || value.Decode(&text) != nil {
		return 0
	}
	text, _ = template.Substitute(text, f.LookupEnv) // checkVariables returns the error
	if create, _ := strconv.ParseBool(text); !create {
		return 0
	}
	return line
}

// visitItems calls do for each item in a list that services have, such as their volumes, with its path.
func (d document) visitItems(list string, do func(path string, v *yaml.Node)) {
	services, _ := child(d.root, "services", maxMerges)
	if services == nil {
		return
	}
	for i := 1; i < len(services.Content); i += 2 {
		if items, _ := child(services.Content[i], list, maxMerges); items != nil {
			for n, v := range items.Content {
				do(fmt.Sprintf("services.%s.%s.%d", services.Content[i-1].Value, list, n), v)
			}
		}
	}
}
