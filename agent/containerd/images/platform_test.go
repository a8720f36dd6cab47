package images

import (
	"os"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/platforms"
)

func TestAHostRunsImagesUpToItsLevelAndPrefersTheCommonOne(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ host, index, want string }{
		{"amd64/v3", "amd64/v2", "amd64/v2"},
		{"amd64/v3", "amd64/v3 amd64 amd64/v2", "amd64"},
		{"amd64/v3", "386 amd64/v2 amd64/v3 amd64/v4", "amd64/v3"},
		{"amd64/v3", "amd64/v4 arm64", ""},
		{"amd64", "amd64/v2", ""},
		{"arm64", "arm/v7 arm64 amd64", "arm64"},
	} {
		m, got := runnableOn(platforms.MustParse("linux/"+tt.host)), ""
		for name := range strings.FieldsSeq(tt.index) {
			if p := platforms.MustParse("linux/" + name); m.Match(p) && (got == "" || m.Less(p, platforms.MustParse("linux/"+got))) {
				got = name
			}
		}
		if got != tt.want {
			t.Errorf("%s runs %q of %s, want %q", tt.host, got, tt.index, tt.want)
		}
	}
}

func TestTheLevelOfTheCPUAgreesWithTheKernel(t *testing.T) {
	t.Parallel()
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil || goruntime.GOARCH != "amd64" {
		t.Skipf("no amd64 CPU that the kernel describes: %v", err)
	}
	flags, want := strings.Fields(string(info)), 1
	for _, needs := range []string{"cx16 popcnt pni ssse3 sse4_1 sse4_2", "avx avx2 bmi1 bmi2 fma", "avx512f avx512bw avx512cd avx512dq avx512vl"} {
		if slices.ContainsFunc(strings.Fields(needs), func(flag string) bool { return !slices.Contains(flags, flag) }) {
			break
		}
		want++
	}
	if got := amd64Level(); got != want {
		t.Errorf("level %d, want %d", got, want)
	}
}
