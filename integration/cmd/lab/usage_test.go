package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInvalidCommandLines(t *testing.T) {
	t.Parallel()
	bin := t.TempDir()
	for _, name := range []string{"ctl", "containerd", "runc"} {
		if err := os.WriteFile(filepath.Join(bin, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for args, want := range map[string]string{
		"up -hosts 0 -bin BIN":          "want 1 to 20 hosts",
		"up -hosts 21 -bin BIN":         "want 1 to 20 hosts",
		"up -hosts 3 -swarm 4 -bin BIN": "no more managers than hosts",
		"up five -bin BIN":              "see lab -h",
		"up -bin /nowhere":              "make build runtime",
		"log a b":                       "want a host",
		"image":                         "want the name of an image",
		"image nginx":                   "there is no lab",
		"heal":                          "there is no lab",
		"kill dev01":                    "ctl lab --help",
		"-bad ls":                       "see lab -h",
	} {
		var out bytes.Buffer
		at := "/nowhere/lab"
		line := append([]string{"-dir", at}, strings.Fields(strings.ReplaceAll(args, "BIN", bin))...)
		if err := run(t.Context(), line, &out); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("lab %s: %v, want %q", args, err, want)
		}
	}
}

func TestHelpListsEveryCommand(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	if err := run(t.Context(), []string{"-h"}, &out); err != nil {
		t.Fatal(err)
	}
	for name := range hostCommands {
		if !strings.Contains(out.String(), name+" ") && !strings.Contains(out.String(), name+"\n") {
			t.Errorf("the help does not list the command %s", name)
		}
	}
}

func TestUpAcceptsARelativeDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"ctl", "containerd", "runc"} {
		if err := os.WriteFile(name, nil, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	plan, err := parseUp([]string{"-bin", "."})
	if err != nil {
		t.Fatal(err)
	}
	if !filepath.IsAbs(plan.Bin) { // the keeper has another working directory
		t.Errorf("the directory of the programs is %q, want an absolute path", plan.Bin)
	}
}
