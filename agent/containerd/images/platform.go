package images

import (
	"fmt"

	"github.com/containerd/platforms"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/cpu"
)

// hostPlatform returns the platform of this host. containerd does not look at the level of an amd64 CPU.
func hostPlatform() imagespec.Platform {
	p := platforms.DefaultSpec()
	if level := amd64Level(); level > 1 && p.Architecture == "amd64" {
		p.Variant = fmt.Sprint("v", level)
	}
	return p
}

// amd64Level returns the microarchitecture level of the CPU, 1 to 4. It omits LAHF, F16C, LZCNT and MOVBE, which package cpu
// does not report.
func amd64Level() int {
	switch x := &cpu.X86; {
	case !x.HasCX16 || !x.HasPOPCNT || !x.HasSSE3 || !x.HasSSSE3 || !x.HasSSE41 || !x.HasSSE42:
		return 1
	case !x.HasAVX || !x.HasAVX2 || !x.HasBMI1 || !x.HasBMI2 || !x.HasFMA:
		return 2
	case !x.HasAVX512F || !x.HasAVX512BW || !x.HasAVX512CD || !x.HasAVX512DQ || !x.HasAVX512VL:
		return 3
	}
	return 4
}

// runnable matches the images that this host can run.
var runnable = runnableOn(hostPlatform())

// runnableOn matches the images that a host can run. Of an index, it prefers the image that runs on every amd64 CPU, so that
// the nodes of a swarm run the same one.
func runnableOn(host imagespec.Platform) platforms.MatchComparer {
	common := host
	if host.Architecture == "amd64" {
		common.Variant = ""
	}
	return preferring{platforms.Only(host), platforms.NewMatcher(common)}
}

// preferring sorts the platforms that first matches before all others.
type preferring struct {
	platforms.MatchComparer
	first platforms.Matcher
}

func (p preferring) Less(a, b imagespec.Platform) bool {
	if isFirst := p.first.Match(a); isFirst != p.first.Match(b) {
		return isFirst
	}
	return p.MatchComparer.Less(a, b)
}
