package arch

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
)

var (
	// namedLevel matches "level 6", also with the end of a link before the number.
	namedLevel = regexp.MustCompile(`(?i)\blevels?(?:\]\([^)]*\))?\s+(\d+)\b`)
	// namedVersion matches "version 0.3", "`ctl` 0.3", "v0.3" and "0.3.0", but not "0.3 s" or an IP address.
	namedVersion = regexp.MustCompile("(?i)(?:\\b(?:versions?|skep|ctl`?|since|before)\\s+|\\bv)0\\.(\\d+)|[^\\d.]0\\.(\\d+)\\.\\d")
)

// mayNameOldVersions contains the pages and folders that are about history, or are not for users.
var mayNameOldVersions = map[string]bool{"CHANGELOG.md": true, "CONTRIBUTING.md": true, "docs/upgrade.md": true, "docs/dev": true}

// TestUserPagesNameNoOldVersionOrLevel lists the sentences that have to go when the floor moves.
func TestUserPagesNameNoOldVersionOrLevel(t *testing.T) {
	t.Parallel()
	var floorMinor int
	if _, err := fmt.Sscanf(featurelevel.FloorVersion, "0.%d", &floorMinor); err != nil {
		t.Fatal(err)
	}
	lastOld := map[*regexp.Regexp]int{namedLevel: int(featurelevel.Floor), namedVersion: floorMinor}
	files, pages := os.DirFS(root), 0
	err := fs.WalkDir(files, ".", func(page string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (unwritten[d.Name()] || mayNameOldVersions[page]):
			return fs.SkipDir
		case path.Ext(page) != ".md" || mayNameOldVersions[page]:
			return nil
		}
		pages++
		text, err := fs.ReadFile(files, page)
		for pattern, last := range lastOld {
			for _, m := range pattern.FindAllStringSubmatch(string(text), -1) {
				if n, _ := strconv.Atoi(strings.Join(m[1:], "")); n >= 1 && n <= last {
					t.Errorf("%s has %q; want only today's version there, and the steps for an upgrade in CHANGELOG.md", page, m[0])
				}
			}
		}
		return err
	})
	if err != nil || pages == 0 {
		t.Errorf("checked %d pages, %v; want more than 0", pages, err)
	}
}
