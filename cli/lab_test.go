package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"

	"github.com/skep-project/skep/cli/clitest"
)

func TestLabRefusesInvalidCommandLines(t *testing.T) {
	t.Parallel()
	streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) {
		value, ok := map[string]string{"CTL_LAB_DIR": "/nowhere/lab"}[name]
		return value, ok
	}}
	for line, want := range map[string]struct {
		code int
		err  string
	}{
		"up --managers 3 a b":       {2, "3 managers: want no more managers than hosts"},
		"up --managers -1":          {2, "-1 managers"},
		"up --managers 99999999999": {2, "want 1 to 20 hosts"},
		"up a b a":                  {2, `"a": given twice`},
		"up ../a":                   {2, "want up to 31 lowercase letters"},
		"up localhost":              {2, "another address"},
		"kill":                      {2, "lab kill: want a host"},
		"sh":                        {2, "lab sh: want a host"},
		"use a b":                   {2, "lab use: want one host"},
		"down dev01":                {2, "takes no argument"},
		"keep":                      {2, `only "ctl lab up"`},
		"ls":                        {1, "there is no lab in /nowhere/lab"},
		"sh dev01 ls --all":         {1, "ctl lab up"},
		"down":                      {0, "there is no lab"},

		"ls --dir /" + strings.Repeat("x", 64): {2, "at most 64 bytes"},
	} {
		if r := clitest.RunWithoutDaemon(t, streams, strings.Fields("lab "+line)...); r.Code != want.code || !strings.Contains(r.Err, want.err) {
			t.Errorf("ctl lab %s: %d %q, want %d and %q", line, r.Code, r.Err, want.code, want.err)
		}
	}
}

func TestLabDownKeepsADirectoryThatIsNoLab(t *testing.T) {
	dir := shortDir(t)
	file := filepath.Join(dir, "keeper.log")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, "lab", "down", "--dir", dir), 0, "", "there is no lab")
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}

// shortDir returns a temporary directory without the name of the test.
func shortDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/tmp", "lab")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestASocketCanBeTheCurrentContext(t *testing.T) {
	t.Parallel()
	s := clitest.InRealTime(t, clitest.Config{CA: true})
	desk, name := s.Client("alice", asViewer), contextstore.OfSocket(s.Listen())
	for _, tt := range [][2]string{{"context use " + name, name}, {"context ls", name + " *"}, {"context show", name}, {"node ls", "Leader"}} {
		if r := desk.Run(tt[0]); r.Code != 0 || !strings.Contains(r.Out, tt[1]) {
			t.Errorf("ctl %s: %+v, want %q", tt[0], r, tt[1])
		}
	}
	check(t, desk.Run("user renew"), 2, "", "has no certificate")
	check(t, desk.Run("--context unix:///nowhere/dev01.lab.sock node ls"), 3, "", "ctl lab use HOST")
	check(t, desk.Run("context use unix://relative"), 1, "", "context name")
}
