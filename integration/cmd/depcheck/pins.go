package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
)

// goName stands for Go itself among module paths. Its versions are written like those of modules: v1.26.8.
const goName = "go"

// These modules only pin the programs of other projects.
const (
	runtimeDir = "tools/runtime"
	resticDir  = "tools/restic"
)

// shippedModules are the folders of the modules whose programs are in a release.
var shippedModules = []string{".", runtimeDir, "tools/verify", resticDir}

// pins maps a module path, or goName, to the versions that the shipped modules require.
type pins map[string][]string

func (p pins) add(name, version string) {
	if !slices.Contains(p[name], version) {
		p[name] = append(p[name], version)
	}
}

// readPins returns the versions of Go, of the direct dependencies, of restic and of the modules of the runtime's programs.
func readPins(root string) (pins, error) {
	all := pins{}
	for _, dir := range shippedModules {
		file, err := readModule(root, dir)
		if err != nil {
			return nil, err
		}
		switch {
		case file.Toolchain != nil:
			all.add(goName, "v"+strings.TrimPrefix(file.Toolchain.Name, "go"))
		case file.Go != nil:
			all.add(goName, "v"+file.Go.Version)
		default:
			return nil, fmt.Errorf("read %s/go.mod: no version of Go", dir)
		}
		for _, r := range file.Require {
			if !r.Indirect || (dir == runtimeDir || dir == resticDir) && providesTool(file, r.Mod.Path) {
				all.add(r.Mod.Path, r.Mod.Version)
			}
		}
	}
	return all, nil
}

// providesTool reports whether a tool of the file is in the module. go.mod marks such a module as indirect.
func providesTool(file *modfile.File, module string) bool {
	return slices.ContainsFunc(file.Tool, func(t *modfile.Tool) bool { return strings.HasPrefix(t.Path+"/", module+"/") })
}

func readModule(root, dir string) (*modfile.File, error) {
	path := filepath.Join(root, dir, "go.mod")
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return modfile.Parse(path, text, nil)
}
