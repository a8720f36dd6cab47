package clusterspec_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/clusterspec"
)

func TestPlatformsHaveOneSpelling(t *testing.T) {
	t.Parallel()
	tooMany := ""
	for i := range clusterspec.MaxPlatforms + 1 {
		tooMany += fmt.Sprintf("linux/a%d ", i)
	}
	for listed, want := range map[string]string{
		"linux/arm64/v8 unknown/unknown linux/amd64 linux/amd64/v3": "linux/amd64 linux/arm64",
		"Linux/X86_64 linux/aarch64 linux/i686":                     "linux/386 linux/amd64 linux/arm64",
		"linux/arm/v6 linux/armv7l windows/amd64":                   "linux/arm windows/amd64",
		"linux/amd64 linux/":                                        "",
		"linux/amd64 linux":                                         "",
		"linux/amd64 linux/$":                                       "",
		"unknown/unknown":                                           "",
		tooMany:                                                     "",
	} {
		if got := strings.Join(clusterspec.Platforms(strings.Fields(listed)), " "); got != want {
			t.Errorf("%s: got %q, want %q", listed, got, want)
		}
	}
}

func TestANodeRunsItsOwnArchitectureAndTheNarrowerOne(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		image, node string
		want        bool
	}{
		{"", "amd64", true},
		{"linux/amd64 linux/arm64", "arm64", true},
		{"linux/amd64", "x86_64", true},
		{"linux/386", "amd64", true},
		{"linux/arm", "arm64", true},
		{"linux/arm64", "arm", false},
		{"linux/arm64", "amd64", false},
		{"windows/amd64", "amd64", false},
	} {
		if got := clusterspec.RunsOn(strings.Fields(tt.image), "linux", tt.node); got != tt.want {
			t.Errorf("an image for %q on %s: got %v, want %v", tt.image, tt.node, got, tt.want)
		}
	}
}
