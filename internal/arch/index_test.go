package arch

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"testing"
)

// indexEntry matches an item of the manual's index. The site takes its navigation from the same items.
var indexEntry = regexp.MustCompile(`(?m)^- \[[^]]+\]\(([^)#]+\.md)\)`)

func TestTheIndexOfTheManualListsEachPageOnce(t *testing.T) {
	t.Parallel()
	docs := os.DirFS(filepath.Join(root, "docs"))
	index, err := fs.ReadFile(docs, "README.md")
	if err != nil {
		t.Fatal(err)
	}
	entries := map[string]int{}
	for _, entry := range indexEntry.FindAllSubmatch(index, -1) {
		entries[string(entry[1])]++
	}
	err = fs.WalkDir(docs, ".", func(page string, _ fs.DirEntry, err error) error {
		isDecision := path.Dir(page) == "dev/decisions" && path.Base(page) != "README.md" // these have an index of their own
		if path.Ext(page) == ".md" && page != "README.md" && !isDecision && entries[page] != 1 {
			t.Errorf("docs/README.md lists %s %d times, want once", page, entries[page])
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestThePagesThatReleasedVersionsPrintExist(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"how-to/docker-command.md", "how-to/fips.md", "how-to/portainer.md", "install.md"} {
		if _, err := os.Stat(filepath.Join(root, "docs", page)); err != nil {
			t.Error(err)
		}
	}
}
