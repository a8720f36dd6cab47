package nodefault_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
)

var update = flag.Bool("update", false, "rewrite the table of faults in the manual")

func TestTheManualListsAllRows(t *testing.T) {
	t.Parallel()
	const path = "../../docs/reference/node-faults.md"
	var table strings.Builder
	table.WriteString("| Code | Name | Severity | Meaning | New tasks that the node gets | Next command |\n|---|---|---|---|---|---|\n")
	for _, row := range nodefault.Rows() {
		_, f := nodefaulttest.Example(t, row, now)
		command := "`" + strings.ReplaceAll(f.Command, nodefaulttest.Name, "NODE") + "`"
		if f.OnHost {
			command += " on the host"
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s | %s | %s |\n", row.Code, row.Name, row.Severity, row.Meaning, row.Effect, command)
	}
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		page = regexp.MustCompile(`(?m)^\| Code \|.*\n(\|.*\n)*`).ReplaceAllLiteral(page, []byte(table.String()))
		if err := os.WriteFile(path, page, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if !strings.Contains(string(page), "\n\n"+table.String()+"\n") {
		t.Errorf("%s is out of date; run go test ./internal/nodefault -update", path)
	}
}
