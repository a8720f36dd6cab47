package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A fixture is a repository with a module proxy in its folder "proxy". At first, all dependencies are current.
type fixture struct {
	t *testing.T
	config
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t, config{root: t.TempDir()}}
	for name, value := range map[string]string{
		"GOENV": "off", "GOPROXY": "file://" + f.root + "/proxy", "GONOPROXY": "none", "GOSUMDB": "off",
		"GOTOOLCHAIN": "local", "GOFIPS140": "off", "GOFLAGS": "-modcacherw", "GOMODCACHE": t.TempDir(),
	} {
		t.Setenv(name, value)
	}
	const header = "module m\ngo 1.26.8\nrequire a.test/indirect v1.0.0 // indirect\n"
	f.write("go.mod", header+"require a.test/lib v1.2.3\nrequire a.test/untagged v0.0.0-20260101000000-0123456789ab\n")
	f.write("tools/runtime/go.mod", header+"tool a.test/runc/cmd\nrequire a.test/runc v1.2.3 // indirect\n")
	f.write("tools/verify/go.mod", header+"require a.test/sign v1.2.3\n")
	f.write("tools/restic/go.mod", header+"tool a.test/restic/cmd\nrequire a.test/restic v1.2.3 // indirect\n")
	f.write(exceptionsFile, "# none\n")
	for _, module := range []string{"a.test/lib", "a.test/runc", "a.test/sign", "a.test/restic"} {
		f.publish(module, "v1.2.3", "v1.3.0")
	}
	f.publish("a.test/indirect", "v1.0.0", "v1.0.1")
	f.publishGo("1.26rc1", "1.26.8", "1.27.1")
	f.fakeGovulncheck(prints(withDatabase), prints(withDatabase))
	return f
}

func (f *fixture) write(name, text string) {
	f.t.Helper()
	path := filepath.Join(f.root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		f.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		f.t.Fatal(err)
	}
}

// publish replaces the versions that the proxy lists for a module.
func (f *fixture) publish(module string, versions ...string) {
	dir := "proxy/" + module + "/@v/"
	f.write(dir+"list", strings.Join(versions, "\n"))
	for _, v := range versions {
		f.write(dir+v+".info", fmt.Sprintf(`{"Version":%q}`, v))
		f.write(dir+v+".mod", "module "+module+"\n")
	}
}

func (f *fixture) publishGo(versions ...string) {
	var toolchains []string
	for _, v := range versions {
		toolchains = append(toolchains, "v0.0.1-go"+v+".linux-amd64")
	}
	f.publish("golang.org/toolchain", toolchains...)
}

// fakeGovulncheck sets the shell commands that stand for the probe of the database and for a scan.
func (f *fixture) fakeGovulncheck(probe, scan string) {
	f.govulncheck = filepath.Join(f.root, "govulncheck")
	f.write("govulncheck", fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *-mode=convert) %s;; *) %s;; esac\n", probe, scan))
}

func prints(text string) string { return "echo '" + text + "'" }

// expect runs the check, compares the number of failures, and looks for the texts. It returns the report as one line.
func (f *fixture) expect(failures int, texts ...string) string {
	f.t.Helper()
	var out strings.Builder
	err := run(f.t.Context(), f.config, &out)
	got := strings.Join(strings.Fields(out.String()), " ")
	if n := strings.Count(got, "FAIL "); n != failures || (err != nil) != (failures > 0) {
		f.t.Errorf("got %d failures and the error %v, want %d failures:\n%s", n, err, failures, &out)
	}
	for _, want := range texts {
		if !strings.Contains(got, want) {
			f.t.Errorf("the report lacks %q:\n%s", want, &out)
		}
	}
	return got
}

func TestBadInputIsRefusedBeforeAnyCheck(t *testing.T) {
	for want, spoil := range map[string]func(*fixture){
		`select "golang"`:                func(f *fixture) { f.skip = []string{"golang"} },
		`select "a.test/indirect"`:       func(f *fixture) { f.only = []string{"a.test/indirect"} },
		":1: want a module":              func(f *fixture) { f.write(exceptionsFile, "go v1.26.9") },
		":2: go v1.26.9 is listed twice": func(f *fixture) { f.write(exceptionsFile, "go v1.26.9 a\ngo v1.26.9 b") },
		"no version of Go":               func(f *fixture) { f.write("go.mod", "module m") },
	} {
		f := newFixture(t)
		spoil(f)
		var out strings.Builder
		if err := run(t.Context(), f.config, &out); err == nil || !strings.Contains(err.Error(), want) || out.Len() > 0 {
			t.Errorf("got the error %v and the report %q, want only an error with %q", err, &out, want)
		}
	}
}

func TestSkippedChecksAreNamedAndKeepTheirExceptions(t *testing.T) {
	f := newFixture(t)
	f.publishGo()
	f.fakeGovulncheck("exit 1", "exit 1")
	f.write(exceptionsFile, "go v1.26.9 later\nstdlib GO-2026-0001 harmless")
	f.skip = []string{goName, scanName}
	f.expect(0, "NOT CHECKED go: skipped", "NOT CHECKED vulnerabilities: skipped", "ok a.test/lib")
}
