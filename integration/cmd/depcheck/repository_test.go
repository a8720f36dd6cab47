package main

import (
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

const repository = "../../.."

func moduleOfSkep(t *testing.T, dir string) *modfile.File {
	t.Helper()
	file, err := readModule(repository, dir)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// With two versions of a module, Go compiles its packages and all their importers twice.
func TestSharedModulesHaveOneVersion(t *testing.T) {
	// restic keeps the versions with which its authors have tested it.
	aligned := slices.DeleteFunc(slices.Clone(shippedModules), func(dir string) bool { return dir == resticDir })
	newest := map[string]string{}
	for _, dir := range aligned {
		for _, r := range moduleOfSkep(t, dir).Require {
			if semver.Compare(r.Mod.Version, newest[r.Mod.Path]) > 0 {
				newest[r.Mod.Path] = r.Mod.Version
			}
		}
	}
	for _, dir := range aligned {
		var updates []string
		for _, r := range moduleOfSkep(t, dir).Require {
			if want := newest[r.Mod.Path]; r.Mod.Version != want {
				updates = append(updates, r.Mod.Path+"@"+want)
			}
		}
		if len(updates) > 0 {
			t.Errorf("%[1]s/go.mod has older versions than another shipped module; run\n\tgo -C %[1]s get %[2]s && go -C %[1]s mod tidy",
				dir, strings.Join(updates, " "))
		}
	}
}

func TestEachProgramOfTheRuntimeIsScanned(t *testing.T) {
	var scanned []string
	for _, target := range targets("") {
		scanned = append(scanned, target.packages...)
	}
	for _, tool := range moduleOfSkep(t, runtimeDir).Tool {
		if !slices.Contains(scanned, tool.Path) {
			t.Errorf("govulncheck does not scan %s; add it to the function targets", tool.Path)
		}
	}
}

func TestExceptionsNameNewerVersionsOfDependencies(t *testing.T) {
	all, err := readPins(repository)
	if err != nil {
		t.Fatal(err)
	}
	exceptions, err := readExceptions(repository)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range exceptions {
		isOlder := func(pinned string) bool { return semver.Compare(pinned, e.id) < 0 }
		if !e.isVulnerability() && !slices.ContainsFunc(all[e.module], isOlder) {
			t.Errorf("%s %s is not newer than the required %v; remove it from %s", e.module, e.id, all[e.module], exceptionsFile)
		}
	}
}
