package network

import (
	"testing"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestIPv6NeedsTheMTUThatWarningsName(t *testing.T) {
	t.Parallel()
	for encrypted, settings := range map[bool]*modelv1.NetworkSettings{true: {}, false: {Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}} {
		s, mtu := &state{encrypted: encrypted}, int(clusterspec.IPv6DataPathMTU(settings))
		if !s.carriesIPv6(underlay{mtu: mtu}) || s.carriesIPv6(underlay{mtu: mtu - 1}) {
			t.Errorf("encrypted %v: containers get packets of %d bytes with the MTU %d, want %d", encrypted, s.containerMTU(underlay{mtu: mtu}), mtu, minIPv6MTU)
		}
	}
}
