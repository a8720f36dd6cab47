package swarmtest

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// FormatAnswer formats an answer as ctl prints it. TASK replaces the ids of tasks, which are random.
func (w *World) FormatAnswer(ref string) string {
	w.Helper()
	resp, err := w.API.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: ref})
	if err != nil {
		w.Fatal(err)
	}
	var lines []string
	for _, f := range resp.GetFindings() {
		lines = append(lines, f.GetCause())
		for _, text := range f.GetEvidence() {
			lines = append(lines, "  "+text)
		}
		lines = append(lines, "  next: "+f.GetCommand())
	}
	text := strings.Join(lines, "\n")
	for t := range w.Snapshot().Tasks() {
		text = strings.ReplaceAll(strings.ReplaceAll(text, t.ID.String(), "TASK"), t.ID.Short(), "TASK")
	}
	return text
}

// WantCommand checks that a finding about web has the command and, if it is not empty, the line of evidence.
func (w *World) WantCommand(command, evidence string) {
	w.Helper()
	resp, err := w.API.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web"})
	if err != nil {
		w.Fatal(err)
	}
	CheckCommands(w.T, resp)
	if !slices.ContainsFunc(resp.GetFindings(), func(f *controlv1.Finding) bool {
		return f.GetCommand() == command && (evidence == "" || slices.Contains(f.GetEvidence(), evidence))
	}) {
		w.Errorf("findings %v, want the command %q and the evidence %q", resp.GetFindings(), command, evidence)
	}
}

// CheckCommands checks that ctl has the commands and the flags of the findings.
func CheckCommands(t *testing.T, resp *controlv1.ExplainResponse) {
	t.Helper()
	page := commandReference(t)
	for _, f := range resp.GetFindings() {
		words := strings.Fields(f.GetCommand())
		if words[0] != "ctl" {
			continue
		}
		name, section, found := strings.Join(words[:2], " "), "", false
		for _, heading := range []string{strings.Join(words[:min(3, len(words))], " "), name} {
			if _, section, found = strings.Cut(page, "\n## "+heading+"\n"); found {
				break
			}
		}
		section, _, _ = strings.Cut(section, "\n## ")
		for _, word := range words {
			if flag, _, _ := strings.Cut(word, "="); strings.HasPrefix(flag, "--") && !strings.Contains(section, flag+"`") && !strings.Contains(section, flag+" ") {
				found = false
			}
		}
		if !found {
			t.Errorf("ctl has no command or flag for %q", f.GetCommand())
		}
	}
}

// commandReference returns the manual of the commands, for a test of package control or of a package in its folder.
func commandReference(t *testing.T) string {
	t.Helper()
	const path = "../../docs/reference/cli.md"
	page, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		page, err = os.ReadFile("../" + path)
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}
