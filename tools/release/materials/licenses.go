package main

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	legalFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([._-].*)?$`)
	capital   = regexp.MustCompile(`[A-Z]`)
)

// licensesOf returns the licenses and notices of all modules in the programs. A text that several files have is there once,
// after all their names. A module without a license is an error.
func licensesOf(programs []program) ([]byte, error) {
	dirs, err := sourceDirs(programs)
	if err != nil {
		return nil, err
	}
	var texts []string
	names := map[string][]string{}
	for _, module := range slices.Sorted(maps.Keys(dirs)) {
		files, err := legalFiles(dirs[module])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", module, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(filepath.Join(dirs[module], file))
			if err != nil {
				return nil, err
			}
			if names[string(text)] == nil {
				texts = append(texts, string(text))
			}
			names[string(text)] = append(names[string(text)], module+": "+file)
		}
	}
	var all []byte
	for _, text := range texts {
		all = fmt.Appendf(all, "\n======== %s\n\n%s\n", strings.Join(names[text], "\n======== "), strings.TrimRight(text, "\n"))
	}
	return all, nil
}

// sourceDirs returns the directories of the modules of others, by path and version.
func sourceDirs(programs []program) (map[string]string, error) {
	out, err := exec.Command("go", "env", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	dirs := map[string]string{}
	for _, p := range programs {
		modules := p.Deps
		if p.Main.Sum != "" { // otherwise it is the checkout
			modules = append(slices.Clone(modules), &p.Main)
		}
		for _, m := range modules {
			name := m.Path + "@" + m.Version
			escaped := capital.ReplaceAllStringFunc(name, func(c string) string { return "!" + strings.ToLower(c) })
			dirs[name] = filepath.Join(strings.TrimSpace(string(out)), escaped)
		}
	}
	return dirs, nil
}

// legalFiles returns the files with licenses and notices in a module. Copied code has its own in a directory below.
func legalFiles(dir string) (files []string, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == "testdata" || d.Name() == "vendor"):
			return fs.SkipDir
		case !d.IsDir() && legalFile.MatchString(d.Name()) && filepath.Ext(path) != ".go":
			files = append(files, path)
		}
		return nil
	})
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s has no file with a license", dir)
	}
	return files, err
}
