package arch

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// unwritten contains the directories whose files are data, or come from programs or from other projects.
var unwritten = map[string]bool{"testdata": true, "bin": true, ".git": true, "node_modules": true}

var (
	linkTarget = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	codeBlock  = regexp.MustCompile("(?ms)^```.*?^```$")
	heading    = regexp.MustCompile(`(?m)^#+ (.+)$`)
	notInID    = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// TestLinksInTheDocumentationResolve checks links to files, folders and headings.
func TestLinksInTheDocumentationResolve(t *testing.T) {
	t.Parallel()
	links := 0
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && unwritten[d.Name()]:
			return filepath.SkipDir
		case filepath.Ext(path) != ".md":
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, link := range linkTarget.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(text), ""), -1) {
			if strings.Contains(link[1], "://") || strings.HasPrefix(link[1], "mailto:") {
				continue
			}
			links++
			file, id, hasID := strings.Cut(link[1], "#")
			target := path
			if file != "" {
				target = filepath.Join(filepath.Dir(path), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %s: %v", path, link[1], err)
			} else if hasID && !headingIDs(t, target)[id] {
				t.Errorf("%s: %s: no such heading", path, link[1])
			}
		}
		return nil
	})
	if err != nil || links == 0 {
		t.Errorf("checked %d links, %v; want more than 0", links, err)
	}
}

// headingIDs returns the ids that GitHub generates for the headings of a page.
func headingIDs(t *testing.T, path string) map[string]bool {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	ids := map[string]bool{}
	for _, h := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(text), ""), -1) {
		ids[strings.ReplaceAll(notInID.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")] = true
	}
	return ids
}

// numberedRule matches a reference to a numbered rule, which no file of the repository
// defines: a comment names the reason, or a heading of the documentation.
var numberedRule = regexp.MustCompile(`[( ][RD][0-9]{1,2}[),.:;]`)

func TestNothingRefersToNumberedRules(t *testing.T) {
	t.Parallel()
	files := 0
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && unwritten[d.Name()]:
			return filepath.SkipDir
		case !strings.Contains(" .go .proto .md .sh .service .yml .yaml ", " "+filepath.Ext(path)+" "):
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files++
		if found := numberedRule.Find(text); found != nil {
			t.Errorf("%s refers to %q, which no file defines", path, found)
		}
		return nil
	})
	if err != nil || files == 0 {
		t.Errorf("checked %d files, %v; want more than 0", files, err)
	}
}
