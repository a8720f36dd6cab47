package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// mend CHECK [OLD=NEW...]: runs the commands that "ctl swarm check" prints for a finding, after the replacements, and waits until
// the finding is gone. The file mended gets their output.
func mend(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: mend CHECK [OLD=NEW...]")
	}
	commands := func() string {
		format := fmt.Sprintf(`{{range .Findings}}{{if eq .Name %q}}set -e{{range .Objects}}{{range .Commands}}; {{.}}{{end}}{{end}}{{end}}{{end}}`, args[0])
		_ = ts.Exec("ctl", "swarm", "check", "--format", format) // other findings remain
		if failure := ts.ReadFile("stderr"); failure != "" {
			ts.Fatalf("ctl swarm check: %s", failure)
		}
		return strings.TrimSpace(ts.ReadFile("stdout"))
	}
	script := commands()
	if script == "" {
		ts.Fatalf("there is no finding %s", args[0])
	}
	for _, change := range args[1:] {
		old, replacement, _ := strings.Cut(change, "=")
		script = strings.ReplaceAll(script, old, replacement)
	}
	ts.Logf("%s", script)
	ts.Check(ts.Exec("sh", "-c", "exec >mended; "+script))
	retry(ts, "the end of the finding "+args[0], func() error {
		if left := commands(); left != "" {
			return errors.New(left)
		}
		return nil
	})
}
