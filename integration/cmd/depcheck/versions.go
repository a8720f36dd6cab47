package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

func checkVersions(ctx context.Context, cfg config, all pins, r *report) {
	checked := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if slices.Contains(cfg.skip, name) {
			r.printf(unchecked, "%s: skipped", name)
		}
		if !cfg.selects(name) {
			continue
		}
		checked[name] = true
		for _, pinned := range all[name] {
			if err := checkVersion(ctx, name, pinned, r); err != nil {
				r.printf(failed, "%s %s: look up newer versions: %v", name, pinned, err)
				checked[name] = false
			}
		}
	}
	r.failStale(func(f finding) bool { return !f.isVulnerability() && (checked[f.module] || len(all[f.module]) == 0) })
}

func checkVersion(ctx context.Context, name, pinned string, r *report) error {
	if base, err := module.PseudoVersionBase(pinned); err == nil && base == "" {
		r.printf(unchecked, "%s %s: a commit without a release has no patch versions", name, pinned)
		return nil
	}
	published, err := publishedVersions(ctx, name)
	if err != nil {
		return err
	}
	newest, err := newestPatch(pinned, published)
	switch {
	case err != nil:
		return err
	case newest == pinned:
		r.printf(passed, "%s %s", name, pinned)
	default:
		r.add(finding{name, newest}, fmt.Sprintf("%s %s: %s is newer", name, pinned, newest))
	}
	return nil
}

// newestPatch returns the newest version of the pinned minor version. A prerelease counts only if a prerelease is
// pinned. It fails for a list that ends before the pinned version, because such a list proves nothing.
func newestPatch(pinned string, published []string) (string, error) {
	tag := pinned
	if base, err := module.PseudoVersionBase(pinned); err == nil {
		tag = base
	}
	newest := pinned
	for _, v := range published {
		counts := semver.Prerelease(v) == "" || semver.Prerelease(tag) != ""
		if counts && semver.MajorMinor(v) == semver.MajorMinor(pinned) && semver.Compare(v, newest) > 0 {
			newest = v
		}
	}
	if newest == pinned && !slices.Contains(published, tag) {
		return "", fmt.Errorf("%s is retracted, or the list of the module proxy is incomplete", tag)
	}
	return newest, nil
}

var toolchainVersion = regexp.MustCompile(`^v0\.0\.1-go(\d+\.\d+\.\d+)\.`)

// publishedVersions returns the versions of a module or of Go that are not retracted.
func publishedVersions(ctx context.Context, name string) ([]string, error) {
	if name != goName {
		return listVersions(ctx, name)
	}
	// The list for the name "go" always includes the installed version, which would hide an empty answer.
	toolchains, err := listVersions(ctx, "-retracted", "golang.org/toolchain")
	var versions []string
	for _, t := range toolchains {
		if match := toolchainVersion.FindStringSubmatch(t); match != nil {
			versions = append(versions, "v"+match[1])
		}
	}
	return versions, err
}

// listVersions runs the go command outside of any module, so that no go.mod limits the answer or is changed.
func listVersions(ctx context.Context, args ...string) ([]string, error) {
	out, err := output(ctx, []string{"GOWORK=off"}, "go", append(strings.Fields("-C / list -m -e -json -versions"), args...)...)
	if err != nil {
		return nil, err
	}
	var answer struct {
		Versions []string
		Error    *struct{ Err string }
	}
	if err := json.Unmarshal(out, &answer); err != nil {
		return nil, fmt.Errorf("read the output of go list: %w", err)
	}
	if answer.Error != nil {
		return nil, errors.New(answer.Error.Err)
	}
	return answer.Versions, nil
}
