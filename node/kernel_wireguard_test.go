package node

import (
	"regexp"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAKernelWithoutWireGuardGetsItsModuleBeforeEncryptionGoesOff(t *testing.T) {
	t.Parallel()
	const remedies = `\n.*modprobe wireguard.*\n.*--data-path-encryption off.*read and change.*$`
	off := &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}}
	for name, tt := range map[string]struct {
		spec     *modelv1.ClusterSpec
		encrypts bool
		want     string
	}{
		"manager":        {&modelv1.ClusterSpec{}, true, `a process encrypts .* CPU time` + remedies},
		"worker":         {nil, true, `CPU time, unless the swarm has turned encryption off` + remedies},
		"no process":     {&modelv1.ClusterSpec{}, false, `so it gets no tasks with networks` + remedies},
		"encryption off": {off, true, `^$`},
	} {
		if got := strings.Join(kernelWarnings(tt.spec, tt.encrypts), "\n"); !regexp.MustCompile(tt.want).MatchString(got) {
			t.Errorf("%s: got %q, want %s", name, got, tt.want)
		}
	}
}
