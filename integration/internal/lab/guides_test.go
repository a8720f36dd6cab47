package lab

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

func TestTheImagesOfTheGuidesHaveTheirTags(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../../docs/how-to/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("pages %q, error %v", pages, err)
	}
	image := regexp.MustCompile(`\s(alpine|busybox|nginx|postgres|redis):(?:\$\{\w+:-)?(\w+(?:\.\w+)*)`)
	for _, page := range append(pages, "../../../README.md", "../../../docs/tutorial.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range image.FindAllStringSubmatch(string(text), -1) {
			if name, tag := m[1], m[2]; !slices.Contains(baseImages, "library/"+name+":"+tag) && !slices.Contains(programs[name].tags, tag) {
				t.Errorf("%s uses the image %s:%s, which the lab does not have", filepath.Base(page), name, tag)
			}
		}
	}
}
